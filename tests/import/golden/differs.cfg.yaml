# Imported from original, with 13 differences. `man lb-import` says what differs for every file.
# original:10: differs: `http-request` has no counterpart and is left out [security]
# original:9: differs: `bind`: /run/web.sock is left out: a rule listens only on IP addresses
#   [outage]
# original:41: differs: `listen` is left out: 0.0.0.0:1883 is taken by rule mqtt [outage]
# original:41: differs: `listen`: the rule twice is left out: listen: missing; expected host:port or
#   [IPv6]:port, with a port from 1 to 65535 or a range like 8000-8010 [outage]
# original:2: differs: `maxconnrate` has no counterpart and is left out [timing]
# original:31: note: `.if`: the output is for an environment in which MORE is not set

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3
  redispatch: false
  health_check: {rise: 2}

rules:
  # original:11: differs: `use_backend`: app gets no clients by this test of `path_beg`, which
  #   routes cannot make [routing]
  # original:15: differs: `mode http` becomes TCP: connections are balanced, not requests, and
  #   nothing is read or changed [routing]
  # original:16: differs: `server`: the option `agent-check` has no counterpart and is left out
  #   [routing]
  # original:17: differs: `server`: `send-proxy` holds for all servers together, so it is that of a
  #   [routing]
  # original:18: note: `server`: the daemon's user must be allowed to write to /run/c.sock
  - name: web
    listen: "0.0.0.0:80"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - name: b
        addr: "10.0.0.2:80"
        check: {send_proxy: true, interval_ms: 9s, fast_interval_ms: 9s, timeout_ms: 9s}
      - {name: c, addr: "unix:/run/c.sock", check: {enabled: false}}
    health_check:
      send_proxy: false
      interval_ms: 1s
      fast_interval_ms: 1s
      timeout_ms: 1s
      fall: 3

  # original:26: differs: `tcp-request connection reject`: a client above the rate still gets 20 new
  #   connections a second; HAProxy refuses all of them [security]
  # original:27: differs: `tcp-request content reject`: this test of
  #   `req.payload(0,0),mqtt_is_valid` cannot be carried over, so clients that it rejects may now be
  #   served [security]
  # original:22: differs: `balance rdp-cookie` has no counterpart: servers take turns [routing]
  # original:28: differs: `stick on`: clients can stick only by their address, without a condition
  #   [routing]
  - name: mqtt
    listen: "0.0.0.0:1883"
    rate_limit: {connections_per_second: 20, burst: 200}
    backends:
      - {name: a, addr: "10.0.0.1:1883"}
      - {name: b, addr: "10.0.0.2:1883"}
      - {name: d, addr: "10.0.0.4:1883", check: {enabled: false}}
    timeouts: {connect_ms: 1h}
    health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 500}

  # original:39: note: `server`: HAProxy ignores what follows an empty word, so it is left out
  - name: secure
    listen: "0.0.0.0:443"
    tls:
      strict_sni: true
      cert: /etc/ssl/a.pem
      max_version: 1.2
      ciphers: system
      groups: system
      session_cache: 20000
    timeouts: {handshake_ms: 1h, upgrade_drain_ms: 7d}
    backends:
      - {name: a, addr: "10.0.0.1:443"}
    backend_tls: {ignore_verify: true, send_name: none, min_version: 1.3, alpn: none}
    missing_close_notify: fin
    health_check: {enabled: false}
