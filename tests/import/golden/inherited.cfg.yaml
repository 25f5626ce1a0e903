# Imported from original. `man lb-import` says what differs for every file.
# original:10: note: left out, because clients do not notice it: stick match (line 10)

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3
  redispatch: false
  health_check:
    protocol: http
    method: GET
    http_version: 1.0
    default_headers: false
    interval_ms: 2s
    fast_interval_ms: 2s
    timeout_ms: 2s
    fall: 3
    rise: 2

rules:
  # original:12: note: `tcp-request connection reject`: this limit is left out: its table does not
  #   store conn_cur
  - name: inherits
    listen: "0.0.0.0:80"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80"}
    backend_connection_limit: 100
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 0}
    health_check: {path: /shared, expect_status: [204]}
    max_connections: 50
    rule_queue: {max: 65535, timeout_ms: 0}

  - name: own
    listen: "0.0.0.0:443"
    backends:
      - {addr: "app.example:443", check: {tls_name: app.example}}
    balance: least_connections
    sticky: {ttl_ms: 1h, max_clients: 1024}
    backend_tls: {ignore_verify: true, send_name: none, min_version: 1.0, alpn: none}
    timeouts: {upgrade_drain_ms: 7d}
    health_check: {path: /own, tls_settings: {ignore_verify: true, min_version: 1.0}, tls: true}
    missing_close_notify: fin

  - name: passes_on
    listen: "0.0.0.0:81"
    backends:
      - {name: c, addr: "10.0.0.4:81"}
    health_check: {enabled: false}
