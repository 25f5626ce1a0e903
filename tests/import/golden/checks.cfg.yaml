# Imported from original. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 3s, idle_ms: 1min, half_closed_ms: 0, drain_idle_ms: never}
  health_check: {interval_ms: 5s, fast_interval_ms: 5s, timeout_ms: 10s, fall: 3, rise: 9999999}
  retries: 3
  redispatch: false

rules:
  - name: no-failback
    listen: "0.0.0.0:5432"
    backends:
      - {name: one, addr: "10.0.0.1:5432"}
      - name: two
        addr: "10.0.0.2:5432"
        backup: true
        check:
          interval_ms: 1s
          fast_interval_ms: 1s
          down_interval_ms: 30s
          connect_timeout_ms: 1s
          rise: 2
      - {name: three, addr: "10.0.0.3:5432", backup: true, check: {enabled: false}}
    health_check:
      protocol: http
      method: GET
      http_version: 1.0
      default_headers: false
      path: /primary
      pause_status: [404]
      port: 8008
      connect_timeout_ms: 3s
    backups: first

  - name: follower
    listen: "0.0.0.0:6432"
    backends:
      - {name: one, addr: "10.0.0.1:6432"}
      - name: two
        addr: "10.0.1.2:6432"
        check:
          address: "10.0.0.2"
          interval_ms: 1s
          fast_interval_ms: 1s
          down_interval_ms: 30s
          connect_timeout_ms: 1s
          rise: 2
    health_check:
      protocol: http
      method: GET
      http_version: 1.0
      default_headers: false
      path: /primary
      pause_status: [404]
      port: 8008
      connect_timeout_ms: 3s

  - name: mixed
    listen: "0.0.0.0:443"
    backends:
      - {name: one, addr: "10.0.0.1:443"}
      - {name: two, addr: "10.0.0.2:443", check: {address: "10.9.0.2", port: 8443, tls: false}}
    health_check:
      tls_settings: {ignore_verify: true, send_name: none, min_version: 1.0}
      tls: true
      interval_ms: 2s
      fast_interval_ms: 2s
      timeout_ms: 2s
      rise: 2
      initial: unknown
