# Imported from original. `man lb-import` says what differs for every file.

defaults:
  timeouts: {drain_idle_ms: never, connect_ms: 5s, idle_ms: 1h, half_closed_ms: 0}
  retries: 3
  redispatch: false

rules:
  # original:23: note: `bind`: this unix socket is gone: the rule before it does the work of its
  #   frontend
  - name: outer
    listen: "0.0.0.0:443"
    timeouts: {handshake_ms: 1h, inspect_ms: 3s, upgrade_drain_ms: 7d, idle_ms: 10min}
    missing_close_notify: fin
    routes:
      - name: h2
        names: [admin.example.org]
        alpn: [h2]
        clients: ["10.0.0.0/8"]
        backends:
          - {name: web, addr: "10.0.0.3:8081"}
        tls:
          cert: /etc/haproxy/site.pem
          ciphers: system
          groups: system
          alpn: [h2, http/1.1]
          other_alpn: ignore
          session_cache: 20000
      - name: web
        names: [admin.example.org]
        clients: ["10.0.0.0/8"]
        backends:
          - {name: web, addr: "10.0.0.3:8080"}
        tls:
          cert: /etc/haproxy/site.pem
          ciphers: system
          groups: system
          alpn: [h2, http/1.1]
          other_alpn: ignore
          session_cache: 20000
      - name: refused
        names: [admin.example.org]
        refuse: true
      - name: ssh
        match:
          - {first_bytes: [SSH-2.0]}
          - {sends: nothing}
        backends:
          - {name: ssh, addr: "10.0.0.1:22"}
        timeouts: {idle_ms: 1h}
      - name: vault
        names: [vault, "**.vault", "vault.**", "**.vault.**"]
        backends:
          - {name: vault, addr: "10.0.0.2:443"}
        timeouts: {idle_ms: 1h}
      - name: h2-2
        alpn: [h2]
        backends:
          - {name: web, addr: "10.0.0.3:8081"}
        tls:
          cert: /etc/haproxy/site.pem
          ciphers: system
          groups: system
          alpn: [h2, http/1.1]
          other_alpn: ignore
          session_cache: 20000
      - name: web-2
        sends: tls
        backends:
          - {name: web, addr: "10.0.0.3:8080"}
        tls:
          cert: /etc/haproxy/site.pem
          ciphers: system
          groups: system
          alpn: [h2, http/1.1]
          other_alpn: ignore
          session_cache: 20000
      - name: vpn
        backends:
          - {name: vpn, addr: "10.0.0.1:1194"}
        timeouts: {idle_ms: 1h}

  - name: addresses
    listen: "0.0.0.0:5000"
    accept_proxy_protocol: ["192.0.2.0/24"]
    backends:
      - {name: vpn, addr: "10.0.0.1:1194"}
    routes:
      - name: ssh
        clients: ["198.51.100.0/24"]
        backends:
          - {name: ssh, addr: "10.0.0.1:22"}

  - name: hosts-6000
    listen: "0.0.0.0:6000"
    backends:
      - {name: six, addr: "10.0.0.6:6000"}

  - name: hosts-6001
    listen: "0.0.0.0:6001"
    timeouts: {idle_ms: 10min, half_closed_ms: 10s}
    retries: 2
    redispatch: true
    routes:
      - name: refused
        refuse: true

  - name: hosts-6000-2
    listen: "192.0.2.7:6000"
    nonlocal_bind: true
    backends:
      - {name: ssh, addr: "10.0.0.1:22"}

  - name: hosts-6001-2
    listen: "192.0.2.7:6001"
    nonlocal_bind: true
    backends:
      - {name: ssh, addr: "10.0.0.1:22"}
