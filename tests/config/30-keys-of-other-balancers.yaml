upstream: {}
nbthread: 4
retries: 3
access_log: {enabled: true}
admin: {enabled: true}
rules:
  - name: a
    enabled: false
    bind: ":80"
    servers: []
    backend: app
    maxconn: 100
    port: 80
    alpn: [h2]
    interval_ms: 1s
    workers: 2
    listen: ":80"
    backends:
      - {addr: "10.0.0.1:80", port: 80, max_conns: 5, enabled: false, send-proxy: true, rise: 2}
    timeouts: {client: 1h, server: 1h, connect: 1s}
    health_check: {inter: 2s, name: x}
    backend_tls: {cert: a.pem}
    sni: {names: a, backends: "a:1", idle_ms: 1s, timeouts: {handshake_ms: 1s}, sends: tls}
