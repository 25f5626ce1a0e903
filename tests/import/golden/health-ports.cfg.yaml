# Imported from original. `man lb-import` says what differs for every file.
# original:25: note: `http-request`: the metrics stay at this address, but have other names
# original:26: note: `stats uri`: dashboard and metrics are at `admin.metrics` instead, by default
#   127.0.0.1:9091
# original:44: note: `http-request`: dashboard and metrics are at `admin.metrics` instead, by
#   default 127.0.0.1:9091
# original:53: note: `stats auth`: the page now answers 401 to the right password too; a monitor
#   that logs in needs another path
# original:53: note: `stats auth`: dashboard and metrics are at `admin.metrics` instead, by default
#   127.0.0.1:9091
# original:50: note: left out, because clients do not notice it: backend pages (line 50)

admin: {page: true}

health_ports:
  - listen: ["0.0.0.0:8001", "0.0.0.0:8002"]
    paths:
      - path: /healthz
        body: "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n"
        content_type: text/html
        needs:
          - {rules: [db], backends: 2}
          - {rules: [cache]}
      - {path: /metrics, metrics: true}
      - {path: "/stats*", body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"}
      - {path: "*", status: 503}
  - listen: ["0.0.0.0:8003"]
    paths:
      - path: /
        body: "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n"
        content_type: text/html
        needs:
          - {rules: [db, cache]}
      - {path: "*", status: 503}
  - listen: ["0.0.0.0:8004"]
    paths:
      - {path: /live, body: up}
      - {path: /ping, body: up}
      - path: "/ready*"
        status: 204
        needs:
          - {rules: [db]}
        fail_status: 500
      - {path: "*", status: 404}
  - listen: ["0.0.0.0:8005"]
    paths:
      - path: "*"
        status: 403
        body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"
  - listen: ["0.0.0.0:8006"]
    paths:
      - path: "/*"
        status: 401
        body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"

defaults:
  timeouts: {connect_ms: 5s, idle_ms: 30s, half_closed_ms: 0, drain_idle_ms: never}
  health_check: {interval_ms: 100ms, fast_interval_ms: 100ms, timeout_ms: 100ms, fall: 1, rise: 1}
  retries: 3
  redispatch: false

rules:
  - name: db
    listen: "0.0.0.0:5000"
    backends:
      - {name: a, addr: "127.0.0.1:7001"}
      - {name: b, addr: "127.0.0.1:7002"}

  - name: cache
    listen: "0.0.0.0:5001"
    backends:
      - {name: c, addr: "127.0.0.1:7003"}
