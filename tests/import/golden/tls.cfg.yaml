# Imported from original. `man lb-import` says what differs for every file.

defaults:
  timeouts:
    connect_ms: 5s
    idle_ms: 1min
    half_closed_ms: 0
    upgrade_drain_ms: 7d
    drain_idle_ms: never
  retries: 3
  redispatch: false
  missing_close_notify: fin

rules:
  - name: sites
    listen: "0.0.0.0:443"
    tls:
      strict_sni: true
      cert: /etc/ssl/private/sites/
      ciphers: "TLS_AES_128_GCM_SHA256:ECDHE+AESGCM:DHE+AESGCM"
      groups: secp384r1
      alpn: [h2, http/1.1]
      other_alpn: ignore
      prefer_client_ciphers: true
      dhparam: ffdhe2048
      session_tickets: false
      session_cache: 20000
    timeouts: {handshake_ms: 1min}
    backends:
      - {name: a, addr: "10.0.0.1:443", check: {tls_name: a.example}}
      - {name: b, addr: "10.0.0.2:443", check: {tls_name: b.example}}
    backend_tls: {ca: /etc/ssl/certs/own.pem, send_name: client, verify_name: false, alpn: [h2]}
    health_check:
      tls_settings: {ca: /etc/ssl/certs/own.pem, alpn: [h2]}
      tls: true
      interval_ms: 2s
      fast_interval_ms: 2s
      timeout_ms: 2s
      fall: 3
      rise: 2

  - name: devices
    listen: "0.0.0.0:8883"
    tls:
      cert: /etc/ssl/private/a.pem
      certificates:
        - {cert: /etc/ssl/private/b.pem, names: ["*"]}
        - {cert: /etc/ssl/private/b.pem}
      max_version: 1.2
      ciphers: "TLS_AES_128_GCM_SHA256:ECDHE+AESGCM:DHE+AESGCM"
      groups: system
      dhparam: ffdhe2048
      session_tickets: false
      session_cache: 20000
      client_ca: /etc/ssl/certs/devices.pem
    timeouts: {handshake_ms: 20s}
    backends:
      - {name: a, addr: "broker.example:8883", tls_name: mqtt.example}
    backend_tls: {send_name: none, alpn: none, resume: false}
