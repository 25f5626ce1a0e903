# Imported from original, with 7 differences. `man lb-import` says what differs for every file.
# original:12: differs: `tcp-request connection reject`: a health port answers every client
#   [security]
# original:26: differs: `monitor-net`: clients outside this network now pass too [security]
# original:11: differs: `bind`: this address is left out: a health port has no `ssl` [outage]
# original:14: differs: `monitor`: a condition is left out: no rule has the backend unused [other]
# original:14: differs: `monitor`: a condition is left out: a probe can only need a least number of
#   servers [other]
# original:16: differs: `monitor`: this condition is left out: an answer can depend only on the path
#   and on `nbsrv`, and has one status for failures [other]
# original:18: differs: `redirect` has no counterpart and is left out [other]
# original:10: note: `bind`: this needs port 9091, so `admin.metrics` is 127.0.0.1:9092
# original:17: note: `http-request`: dashboard and metrics are at `admin.metrics` instead, by
#   default 127.0.0.1:9091
# original:19: note: `stats uri`: dashboard and metrics are at `admin.metrics` instead, by default
#   127.0.0.1:9091
# original:7: note: left out, because clients do not notice it: backend unused (line 7), option
#   httpchk (24)

admin: {page: true, metrics: "127.0.0.1:9092"}

health_ports:
  - listen: ["0.0.0.0:9091"]
    paths:
      - path: /healthz
        body: "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n"
        content_type: text/html
      - path: /metrics
        status: 403
        body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"
      - {path: "/stats*", body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"}
      - {path: "*", status: 503}
  - {listen: ["0.0.0.0:8001"], greeting: "OK\n"}
  - {listen: ["0.0.0.0:8002"], greeting: "HTTP/1.0 200 OK\r\n\r\n"}
  - listen: ["0.0.0.0:8003"]
    paths:
      - path: "*"
        body: "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n"
        content_type: text/html

rules:
  - name: db
    listen: "0.0.0.0:5000"
    backends:
      - {name: a, addr: "127.0.0.1:7001"}
    timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
    health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}
    retries: 3
    redispatch: false
