# Imported from original, with 7 differences. `man lb-import` says what differs for every file.
# original:17: differs: `server`: the rule port-444 is left out: key: expected printable text of 1
#   to 4095 bytes, found "" [outage]
# original:20: differs: `ssl_certificate_key`: it must name a file [outage]

rules:
  # original:6: differs: `ssl_protocols`: all versions from TLS 1.0 to 1.2 are now allowed
  #   [security]
  # original:11: differs: `ssl_trusted_certificate`: add its authorities to the file of `client_ca`
  #   [outage]
  # original:15: differs: `proxy_pass`: the certificate must now have 10.0.0.1 among its IP
  #   addresses, not as a host name [outage]
  # original:7: differs: `ssl_conf_command`: SignatureAlgorithms has no counterpart and is left out
  #   [other]
  # original:8: differs: `ssl_session_ticket_key`: other hosts resume a session only with
  #   `share_tickets` [timing]
  - name: port-443
    listen: "0.0.0.0:443"
    backends: ["10.0.0.1:443"]
    retries: each
    backend_tls:
      ca: /etc/ssl/own.pem
      verify_depth: 1
      send_name: none
      name: "10.0.0.1"
      min_version: 1.0
      ciphers: DEFAULT
    tls:
      cert: /etc/ssl/a.pem
      key: /etc/ssl/a.key
      min_version: 1.0
      max_version: 1.2
      ciphers: "HIGH:!aNULL:!MD5"
      groups: system
      prefer_client_ciphers: true
      client_ca: /etc/ssl/named.pem
      verify_depth: 1
      session_lifetime_ms: 5min
    timeouts:
      handshake_ms: 1min
      connect_ms: 1min
      half_closed_ms: 1s
      client_closed_ms: 1s
      idle_ms: 10min
      upgrade_drain_ms: 7d
      drain_idle_ms: never
    missing_close_notify: fin
