# Imported from original. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}
  retries: 3
  redispatch: false

rules:
  # original:10: note: `source`: backends see the client's address, but over TCP another port. They
  #   must answer through this host, which needs no rule that marks packets
  - name: smtp
    listen: "0.0.0.0:25"
    backends:
      - {name: mx1, addr: "10.0.0.1:25", weight: 30}
      - {name: mx2, addr: "10.0.0.2:25", weight: 10, check: {enabled: false}}
    source: client
    timeouts: {connect_ms: 5s, idle_ms: 1min}
    health_check:
      steps:
        - {expect_pattern: "^2\\d\\d[ \\r]"}
        - send: "EHLO lb.example.org\r\n"
          expect_pattern: "^(2\\d\\d-.*\\r\\n)*2\\d\\d( .*)?\\r?\\n"
        - {send: "QUIT\r\n", expect_pattern: "^2\\d\\d[- \\r]"}

  - name: imap-143
    listen: "0.0.0.0:143"
    accept_proxy_protocol: ["0.0.0.0/0", "::/0"]
    backends:
      - {name: imap, addr: "10.0.0.3:143"}
    proxy_protocol: v1
    health_check: {port: 10143, send_proxy: false}

  - name: imap-993
    listen: "0.0.0.0:993"
    tls:
      cert: /etc/ssl/private/mail.pem
      ciphers: system
      groups: system
      alpn: [imap]
      other_alpn: ignore
      session_tickets: false
      session_cache: 20000
      client_ca: /etc/ssl/ca.pem
      client_auth: optional
    timeouts: {handshake_ms: 1h, upgrade_drain_ms: 7d}
    backends:
      - name: a
        addr: "10.0.0.3:993"
        tls_name: imap.example.org
        check: {tls_name: imap.example.org}
      - name: b
        addr: "10.0.0.4:993"
        tls_name: imap.example.org
        check: {tls_name: imap.example.org}
    sticky: {ttl_ms: 30min, max_clients: 204800, ipv6_prefix: 128}
    backend_tls: {ca: /etc/ssl/ca.pem, send_name: none, min_version: 1.0, alpn: none}
    health_check:
      tls_settings: {ca: /etc/ssl/ca.pem, send_name: none, min_version: 1.0}
      tls: true
    missing_close_notify: fin

  - name: ldap
    listen: "0.0.0.0:389"
    backends:
      - {name: dc, addr: "10.0.0.5:389"}
    health_check:
      send_hex: "300c020101600702010304008000"
      expect_pattern: "(?s)^\\x30([\\x00-\\x7f]|\\x81.|\\x82..|\\x84....)\\x02\\x01\\x01\\x61([\\x00-\\x7f]|\\x81.|\\x82..|\\x84....)\\x0a\\x01\\x00"
      address: "10.9.0.5"
      rise: 1
    retries: 0
