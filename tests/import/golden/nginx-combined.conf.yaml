# Imported from original. `man lb-import` says what differs for every file.
# original:6: note: left out, because clients do not notice it: zone (line 6)

defaults:
  retries: each
  timeouts: {connect_ms: 1min, half_closed_ms: 1s, client_closed_ms: 1s, drain_idle_ms: never}

rules:
  # original:2: note: `least_conn`: servers take turns instead, with the same shares
  - name: syslog-udp
    protocol: udp
    listen: "0.0.0.0:514"
    backends:
      - "10.0.0.1:514"
      - "10.0.0.2:514"
      - {addr: "10.0.0.3:514", backup: true}
    retries: 0
    redispatch: false
    udp: {answers: 0, per_datagram: true}

  # original:7: note: `hash`: servers take turns instead, with the same shares
  # original:18: note: `listen`: this unix socket is gone: the rule before it does the work of its
  #   server
  - name: port-443
    listen: "0.0.0.0:443"
    timeouts: {inspect_ms: 30s, idle_ms: 10min}
    proxy_protocol: v1
    routes:
      - name: "10.0.2.1_993"
        names: [mail.example.org]
        clients: ["10.0.0.0/8"]
        backends: ["10.0.2.1:993"]
        proxy_protocol: none
        timeouts: {connect_ms: 1min}
      - name: refused
        names: [mail.example.org]
        refuse: true
      - name: pool
        names: [example.org, "**.example.org"]
        backends:
          - {addr: "10.0.1.1:443", max_connections: 5}
          - "10.0.1.2:443"
        passive_health:
          failures: 1
          window_ms: 10s
          eject_ms: 10s
          backoff: false
          connects_only: true
          max_ejected_percent: 100

  - name: port-993
    listen: "0.0.0.0:993"
    timeouts: {inspect_ms: 30s, idle_ms: 10min, upgrade_drain_ms: 7d}
    missing_close_notify: fin
    backend_tls: {send_name: none, min_version: 1.0, ciphers: DEFAULT}
    routes:
      - name: "10.0.3.2_993"
        names: [mail.example.org]
        backends: ["10.0.3.2:993"]
        backend_tls: {ca: /etc/nginx/ca.pem, verify_depth: 1, name: mail.example.org}
        timeouts: {connect_ms: 1min, idle_ms: 10min}
      - name: "10.0.3.1_993"
        sends: [tls, other]
        backends: ["10.0.3.1:993"]
        backend_tls: {ignore_verify: true}

  - name: spares
    listen: "0.0.0.0:80"
    backends:
      - "10.0.4.1:80"
      - {addr: "10.0.4.2:80", backup: true}
      - {addr: "10.0.4.3:80", backup: true}
    passive_health:
      failures: 1
      window_ms: 10s
      eject_ms: 10s
      backoff: false
      connects_only: true
      max_ejected_percent: 100
    timeouts: {idle_ms: 10min}

  - name: port-8443
    listen: "127.0.0.1:8443"
    backends: ["10.0.5.1:443"]
    accept_proxy_protocol: ["127.0.0.0/8"]
    timeouts: {handshake_ms: 30s, idle_ms: 10min}
