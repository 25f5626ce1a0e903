# Imported from original, with 18 differences. `man lb-import` says what differs for every file.
# original:2: differs: `maxconnrate` has no counterpart and is left out
# original:7: differs: /run/web.sock is left out: a rule listens only on IP addresses
# original:8: differs: `http-request` has no counterpart and is left out
# original:29: differs: `.if` counts as true, and its other branches are left out
# original:35: differs: `listen` is left out: 0.0.0.0:1883 is taken by rule mqtt
# original:35: differs: the rule twice is left out: listen: missing; expected IPv4:port or
#   [IPv6]:port, with a port from 1 to 65535 or a range like 8000-8010

defaults:
  timeouts: {idle_ms: 0, half_closed_ms: 0}
  health_check: {rise: 2}
  retries: 3
  redispatch: false

rules:
  # original:9: differs: `use_backend app` is left out: routes depend only on the port, and on the
  #   name and ALPN of TLS that passes through
  # original:13: differs: `mode http` becomes TCP: connections are balanced, not requests, and
  #   nothing is read or changed
  # original:14: differs: the option `agent-check` has no counterpart and is left out
  # original:15: differs: `send-proxy` holds for all servers together, so it is that of a
  # original:15: differs: `inter` holds for all servers together, so it is that of a
  # original:16: differs: this server is left out: it needs a host and a port
  - name: web
    listen: "0.0.0.0:80"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80"}
    timeouts: {connect_ms: 2min}
    health_check: {interval_ms: 1s, fast_interval_ms: 1s, timeout_ms: 1s, fall: 3}

  # original:20: differs: `balance rdp-cookie` has no counterpart: servers take turns
  # original:21: differs: `timeouts.connect_ms` can be at most 1h
  # original:24: differs: a client above the rate still gets 20 new connections a second; HAProxy
  #   refuses all of them
  # original:25: differs: this condition cannot be carried over, so clients that it rejects may now
  #   be served
  # original:26: differs: clients can stick only by their address, without a condition
  # original:27: differs: `fall` is left out: expected a number from 1 to 100, found "500"
  - name: mqtt
    listen: "0.0.0.0:1883"
    backends:
      - {name: a, addr: "10.0.0.1:1883"}
      - {name: b, addr: "10.0.0.2:1883"}
      - {name: c, addr: "10.0.0.3:1883", check: {enabled: false}}
    timeouts: {connect_ms: 1h}
    health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s}
    rate_limit: {connections_per_second: 20, burst: 200}
