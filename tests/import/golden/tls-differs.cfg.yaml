# Imported from original, with 11 differences. `man lb-import` says what differs for every file.
# original:2: differs: `ssl-default-bind-sigalgs`: the option `sigalgs` has no counterpart and is
#   left out [other]

defaults:
  timeouts:
    handshake_ms: 1h
    connect_ms: 2min
    idle_ms: 0
    half_closed_ms: 0
    upgrade_drain_ms: 7d
    drain_idle_ms: never
  retries: 3
  redispatch: false
  missing_close_notify: fin

rules:
  # original:7: differs: `server`: all versions from TLS 1.0 to 1.3 are now allowed [security]
  # original:8: differs: `server`: `ssl`: `backend_tls.ignore_verify` holds for all servers
  #   together, so it is that of a [security]
  # original:3: differs: `tune.ssl.default-dh-param`: DHE with fewer than 2048 bits needs a file in
  #   `dhparam` [outage]
  # original:6: differs: `bind`: `crt` cannot come from a `crt-store`: name the files of @web/site
  #   [outage]
  # original:7: differs: `server`: the certificate must now have 10.0.0.1 among its IP addresses,
  #   not as a host name [outage]
  # original:8: differs: `server`: `sni` must be str(NAME) or ssl_fc_sni; no name is sent [outage]
  # original:6: differs: `bind`: the option `npn` has no counterpart and is left out [other]
  # original:6: differs: `bind`: the option `tls-ticket-keys` has no counterpart and is left out
  #   [other]
  - name: old
    listen: "0.0.0.0:443"
    tls: {cert: "@web/site", ciphers: "ALL:@SECLEVEL=0", groups: system, session_cache: 20000}
    backends:
      - {name: a, addr: "10.0.0.1:443", tls_name: "10.0.0.1"}
      - {name: b, addr: "10.0.0.2:443"}
    backend_tls: {ca: /etc/ca.pem, send_name: none, min_version: 1.0, alpn: none}

  # original:11: differs: `bind`: the option `crt-ignore-err` has no counterpart and is left out
  #   [other]
  # original:11: differs: `bind`: the option `no-ca-names` has no counterpart and is left out
  #   [other]
  - name: clients
    listen: "0.0.0.0:444"
    tls:
      cert: /etc/a.pem
      ciphers: system
      groups: system
      session_cache: 20000
      client_ca: /etc/ca.pem
      client_auth: optional
    backends:
      - {name: a, addr: "10.0.0.1:80"}
