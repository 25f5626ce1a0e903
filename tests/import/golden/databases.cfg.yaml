# Imported from original. `man lb-import` says what differs for every file.
# original:3: note: `log`: the access log has its own format, and covers all rules
# original:23: note: `stats auth`: the page now answers 401 to the right password too; a monitor
#   that logs in needs another path
# original:23: note: `stats auth`: dashboard and metrics are at `admin.metrics` instead, by default
#   127.0.0.1:9091
# original:58: note: `server`: variables stay variables: set them for --check, and for the service
#   in /etc/default/layer4-lb
# original:4: note: left out, because clients do not notice it: daemon (line 4)

access_log: {path: "udp://192.0.2.9:514", facility: local3}

admin: {page: true}

health_ports:
  - listen: ["0.0.0.0:7000"]
    paths:
      - path: "/*"
        status: 401
        body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"

defaults:
  timeouts: {connect_ms: 4s, idle_ms: 30min, half_closed_ms: 0, drain_idle_ms: never}
  health_check: {interval_ms: 3s, fast_interval_ms: 3s, timeout_ms: 1500ms, fall: 3, rise: 2}
  retries: 1
  on_down: reset
  shared_limits:
    - {name: global-primary, max_connections: 2000}
  rule_queue: {max: 65535, timeout_ms: 0}

rules:
  - name: primary
    listen: ["0.0.0.0:5000", "[::]:5001"]
    backends:
      - {name: pg1, addr: "10.0.0.1:5432"}
      - {name: pg2, addr: "10.0.0.2:5432"}
    backend_connection_limit: 100
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 4s}
    health_check:
      protocol: http
      method: GET
      http_version: 1.1
      default_headers: false
      path: /primary
      host: db
      headers: ["X-Probe: 1"]
      expect_status: [200-399]
      port: 8008
      timeout_ms: 3s
    retries: 3
    redispatch: false

  # original:40: note: `option mysql-check`: the check sends the same bytes; `protocol: mysql` could
  #   also query
  - name: galera
    listen: "10.0.0.100:3306"
    backends:
      - {name: one, addr: "10.0.1.1:3306"}
      - {name: two, addr: "10.0.1.2:3306", backup: true}
      - {name: three, addr: "10.0.1.3:3307", backup: true, drain: true}
    balance: least_connections
    timeouts: {keepalive_ms: 5min, keepalive_interval_ms: 30s, keepalive_probes: 4}
    health_check:
      steps:
        - {expect_pattern: "(?s)^..\\x00\\x00[^\\xff]"}
        - send_hex: "290000010082000000800001210000000000000000000000000000000000000000000000686170726f787900000100000001"
          expect_pattern: "(?s)^..\\x00\\x02[^\\xff]"
      connect_timeout_ms: 3s
      rise: 1
    backups: first
    on_up: reset_backups

  - name: redis
    listen: "0.0.0.0:6379"
    backends:
      - {name: r1, addr: !env "${REDIS_HOST:-redis-1}:6379"}
      - {name: r2, addr: "redis-2:6379", drain: true}
    sticky: {ttl_ms: 1d, ipv4_prefix: 0, ipv6_prefix: 0}
    health_check:
      steps:
        - {send: !env "AUTH ${REDIS_PASSWORD}\r\n", expect_contains: "+OK"}
        - {send: "info replication\r\n", expect_contains: "role:master"}
        - {send: "QUIT\r\n"}
      fast_interval_ms: 500ms
      connect_timeout_ms: 3s
      fall: 2
    redispatch: false
