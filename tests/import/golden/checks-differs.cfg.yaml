# Imported from original, with 11 differences. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}
  retries: 3
  redispatch: false

rules:
  # original:7: differs: `http-check expect`: since HAProxy 2.2, this rule discards the inherited
  #   `option httpchk`, and all checks fail; now they send its request [routing]
  # original:9: differs: `server`: `track` is left out: it leads to no server with `check` [routing]
  - name: without-request
    listen: "0.0.0.0:1"
    backends:
      - {name: one, addr: "10.0.0.1:80"}
      - {name: two, addr: "10.0.0.2:80", check: {enabled: false}}
    health_check:
      protocol: http
      method: GET
      http_version: 1.0
      default_headers: false
      path: /health
      expect_status: [200]

  # original:13: differs: `option httpchk`: the check now uses HTTP/1.1, not `HTTP/2` [routing]
  # original:14: differs: `http-check disable-on-404`: sticky clients now leave a server that
  #   answers 404 too [routing]
  # original:15: differs: `http-check expect`: this `hdr` has no counterpart and is left out
  #   [routing]
  - name: sticky
    listen: "0.0.0.0:2"
    backends:
      - {name: one, addr: "10.0.0.1:80"}
      - {name: two, addr: "10.0.0.2:80"}
    sticky: {ttl_ms: 365d, max_clients: 1024}
    health_check:
      protocol: http
      method: GET
      http_version: 1.1
      default_headers: false
      path: /
      expect_status: [200-599]
      pause_status: [404]

  # original:24: differs: `tcp-check expect`: the status L7OKC is left out: such a server does not
  #   drain [routing]
  # original:25: differs: `tcp-check expect`: with `!`, a server now also passes if it answers and
  #   keeps the connection open [routing]
  # original:26: differs: `tcp-check expect`: `rbinary` has no counterpart and is left out [routing]
  # original:27: differs: `tcp-check connect`: a check has one connection, so the rest of this one
  #   is left out [routing]
  # original:24: differs: `tcp-check expect`: `min-recv` is left out: the check waits for more of an
  #   answer that does not match yet [timing]
  # original:28: differs: `server`: in spite of `init-state`, the first check decides alone [timing]
  - name: rules
    listen: "0.0.0.0:3"
    backends:
      - {name: one, addr: "10.0.0.1:80"}
    health_check: {expect_contains: OK, expect_lacks: full}
