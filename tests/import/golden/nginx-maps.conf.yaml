# Imported from original. `man lb-import` says what differs for every file.
# original:38: note: left out, because clients do not notice it: default_server (line 38)

defaults:
  timeouts:
    connect_ms: 1min
    half_closed_ms: 1s
    client_closed_ms: 1s
    idle_ms: 10min
    drain_idle_ms: never
  retries: each

rules:
  # original:27: note: `listen`: this unix socket is gone: the rule before it does the work of its
  #   server
  - name: port-443
    listen: "0.0.0.0:443"
    timeouts: {handshake_ms: 1min, inspect_ms: 30s, upgrade_drain_ms: 7d}
    missing_close_notify: fin
    routes:
      - name: refused
        names: [admin.example.org, "**.admin.example.org"]
        clients: ["10.6.0.0/16"]
        refuse: true
      - name: "10.0.0.2_443"
        names: [admin.example.org, "**.admin.example.org"]
        clients: ["10.0.0.0/8"]
        backends: ["10.0.0.2:443"]
      - name: refused-2
        names: [admin.example.org, "**.admin.example.org"]
        refuse: true
      - name: "127.0.0.1_8443"
        alpn: [acme-tls/1]
        backends: ["127.0.0.1:8443"]
      - name: "10.0.0.3_80"
        sends: tls
        backends: ["10.0.0.3:80"]
        tls:
          cert: /etc/nginx/site.pem
          key: /etc/nginx/site.key
          ciphers: "HIGH:!aNULL:!MD5"
          groups: system
          prefer_client_ciphers: true
          session_lifetime_ms: 5min
        timeouts: {connect_ms: 1min}
      - name: "10.0.0.1_22"
        sends: [tls, other]
        backends: ["10.0.0.1:22"]

  - name: port-7001
    listen: "0.0.0.0:7001"
    backends: ["10.0.1.1:7000"]

  - name: port-7002
    listen: "0.0.0.0:7002"
    backends: ["10.0.1.2:7000"]

  - name: port-993
    listen: "0.0.0.0:993"
    timeouts: {inspect_ms: 30s}
    routes:
      - name: "10.0.2.1_993"
        names: [mail.example.org]
        backends: ["10.0.2.1:993"]
        proxy_protocol: v1
        timeouts: {connect_ms: 1min, idle_ms: 10min}
      - name: "10.0.2.2_993"
        sends: [tls, other]
        backends: ["10.0.2.2:993"]
