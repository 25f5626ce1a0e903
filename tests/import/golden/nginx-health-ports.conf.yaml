# Imported from original. `man lb-import` says what differs for every file.
# original:11: note: `stub_status`: dashboard and metrics are at `admin.metrics` instead, by default
#   127.0.0.1:9091
# original:2: note: left out, because clients do not notice it: events (line 2), http (3)

admin: {page: true}

health_ports:
  - listen: ["0.0.0.0:8001", "[::]:8001"]
    paths:
      - {path: /ready, status: 202, body: "{\"up\": true}", content_type: application/json}
      - {path: "/healthz/deep*", status: 503}
      - {path: "/stub_status*", body: "layer4-lb has its dashboard and metrics at admin.metrics.\n"}
      - {path: "/healthz*", body: "ok\n"}
      - {path: "/*", status: 403}
  - listen: ["0.0.0.0:8002"]
    paths:
      - {path: "*", status: 204}
  - {listen: ["0.0.0.0:8003"], greeting: "up\n"}

rules:
  - name: port-5000
    listen: "0.0.0.0:5000"
    backends: ["127.0.0.1:7001"]
    retries: each
    timeouts:
      connect_ms: 1min
      half_closed_ms: 1s
      client_closed_ms: 1s
      idle_ms: 10min
      drain_idle_ms: never
