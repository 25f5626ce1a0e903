# Each address, path and name below is refused.
health_ports:
  - listen: ["127.0.0.1:9091", "127.0.0.1:8005", ":81", "127.0.0.1:81"]
    paths:
      - healthz
      - /health?full
      - {path: /metrics, metrics: true, status: 204}
      - {path: /ready, needs: [web, other, web/shop]}
  - listen: ":82"
  - {listen: ":83", paths: /a, greeting: ""}
rules:
  - {name: web, listen: ":8000-8010", backends: ["10.0.0.1:80"]}
