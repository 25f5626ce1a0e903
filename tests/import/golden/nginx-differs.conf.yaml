# Imported from original, with 15 differences. `man lb-import` says what differs for every file.
# original:14: differs: `server`: the rule port-8 is left out: cert: missing; tls needs cert or
#   certificates [outage]
# original:17: note: left out, because clients do not notice it: zone (line 17)

health_ports:
  - {listen: ["0.0.0.0:7"], greeting: hello}

defaults:
  timeouts:
    idle_ms: 10min
    connect_ms: 1min
    half_closed_ms: 1s
    client_closed_ms: 1s
    drain_idle_ms: never
  retries: each

rules:
  # original:1: differs: `map`: the entry `~^node\d+\.org$` is left out: a route cannot say it
  #   [routing]
  # original:7: differs: `hash`: this method has no counterpart: servers take turns [routing]
  # original:8: differs: `server`: the weights are rounded, as they may be at most 256 [routing]
  # original:9: differs: `server`: `max_fails` and `fail_timeout` hold for all servers together, so
  #   they are those of 10.0.0.1:443 [routing]
  # original:8: differs: `server`: `slow_start=5s` has no counterpart and is left out [other]
  # original:12: differs: `proxy_download_rate`: this rate now holds for all connections of a client
  #   together [timing]
  # original:10: note: `server`: the daemon's user must be allowed to write to /run/a.sock
  - name: port-443
    listen: "0.0.0.0:443"
    timeouts: {inspect_ms: 30s}
    bandwidth_limit: {client: {download_per_sec: 2MiB}}
    routes:
      - name: odd
        names: [a.org]
        backends:
          - {addr: "10.0.0.1:443", weight: 256}
          - "10.0.0.2:443"
          - "unix:/run/a.sock"
        passive_health:
          failures: 1
          window_ms: 10s
          eject_ms: 10s
          backoff: false
          connects_only: true
          max_ejected_percent: 100
      - name: refused
        names: ["**"]
        refuse: true
      - name: "10.0.0.9_22"
        sends: [tls, other]
        backends: ["10.0.0.9:22"]

  # original:15: differs: `preread_by_lua_block` has no counterpart and is left out [other]
  - name: port-9
    listen: "0.0.0.0:9"
    backends: ["10.0.0.1:9"]

  # original:18: differs: `limit_conn`: this limit now holds for all ports of the rule together
  #   [outage]
  - name: few
    listen: ["0.0.0.0:10", "0.0.0.0:11"]
    backends:
      - {addr: "10.0.0.1:10", max_connections: 1}
    max_connections: 1

  # original:19: differs: `listen`: only the proxies of `set_real_ip_from` can connect now [outage]
  # original:17: differs: `server`: `max_conns` now holds for each rule and route by itself
  #   [routing]
  - name: few-2
    listen: "0.0.0.0:12"
    backends:
      - {addr: "10.0.0.1:10", max_connections: 1}
    accept_proxy_protocol: ["192.0.2.1"]
    timeouts: {handshake_ms: 30s}

  # original:20: differs: `map`: clients of TLSv1.2 now go where those of TLSv1.3 go: a route cannot
  #   tell versions apart [routing]
  - name: port-13
    listen: "0.0.0.0:13"
    timeouts: {inspect_ms: 30s}
    routes:
      - name: "10.0.0.1_443"
        sends: tls
        backends: ["10.0.0.1:443"]
      - name: "10.0.0.2_443"
        sends: [tls, other]
        backends: ["10.0.0.2:443"]

  # original:22: differs: `map`: the entry `~^h2,` is left out: a route cannot say it [routing]
  # original:22: differs: `map`: `h2` now also takes clients that offer more protocols [routing]
  - name: port-14
    listen: "0.0.0.0:14"
    timeouts: {inspect_ms: 30s}
    retries: 2
    routes:
      - name: "10.0.0.1_443"
        alpn: [h2]
        backends: ["10.0.0.1:443"]
        retries: each

  # original:24: differs: `map`: all clients get the default: routes cannot depend on $remote_addr
  #   [routing]
  - name: port-15-udp
    protocol: udp
    listen: "0.0.0.0:15"
    backends: ["10.0.0.2:53"]
    retries: 0
