rules:
  - name: web
    listen: "0.0.0.0:443"
    without_tls: pass
    retries: many
    sni:
      - names: [a.org]
        backends: ["10.0.0.1:443"]
        timeouts: {handshake_ms: 1s, idle_ms: soon}
        max_connections: 5
        proxy_protocol: v3
        balanse: first
