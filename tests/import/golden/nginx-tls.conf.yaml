# Imported from original. `man lb-import` says what differs for every file.
# original:5: note: `ssl_session_timeout`: a session can be resumed for two hours

defaults:
  retries: each
  timeouts:
    handshake_ms: 1min
    connect_ms: 1min
    half_closed_ms: 1s
    client_closed_ms: 1s
    idle_ms: 10min
    upgrade_drain_ms: 7d
    drain_idle_ms: never
  missing_close_notify: fin

rules:
  - name: port-993
    listen: "0.0.0.0:993"
    backends: ["10.0.0.1:143"]
    tls:
      certificates:
        - {cert: /etc/ssl/rsa.pem, key: /etc/ssl/rsa.key, names: ["*"]}
        - {cert: /etc/ssl/ecdsa.pem, key: /etc/ssl/ecdsa.key, names: ["*"]}
      min_version: 1.0
      max_version: 1.2
      ciphers: "HIGH:!aNULL:!MD5"
      groups: system
      dhparam: /etc/ssl/dh.pem
      session_cache: 40000

  - name: port-8883
    listen: "0.0.0.0:8883"
    backends: ["broker.example:8883"]
    resolve: {addresses: all}
    passive_health:
      failures: 1
      window_ms: 10s
      eject_ms: 10s
      backoff: false
      connects_only: true
      max_ejected_percent: 100
    backend_tls:
      ca: /etc/ssl/own.pem
      verify_depth: 1
      send_name: none
      name: broker.example
      min_version: 1.0
      ciphers: DEFAULT
      alpn: none
      resume: false
    tls:
      cert: /etc/ssl/rsa.pem
      key: /etc/ssl/rsa.key
      min_version: 1.3
      ciphers: "TLS_AES_256_GCM_SHA384:HIGH:!aNULL:!MD5"
      groups: system
      prefer_client_ciphers: true
      alpn: [mqtt]
      client_ca: /etc/ssl/devices.pem
      verify_depth: 2
      session_cache: 40000
