# Imported from original. `man lb-import` says what differs for every file.
# original:2: note: left out, because clients do not notice it: SSL (line 2), quorum (8)

defaults:
  balance: least_connections
  health_check: {interval_ms: 1min, timeout_ms: 5s, fall: 2, rise: 1}
  retries: 0
  source: client
  timeouts: {idle_ms: 15min, connect_ms: 1min, half_closed_ms: 2min, drain_idle_ms: never}
  on_down: reset

rules:
  # original:6: note: `virtual_server`: without `protocol`, keepalived makes this a service for UDP
  # original:6: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  # original:11: note: `nb_get_retry`: keepalived ignores it in TCP_CHECK, so it is left out
  - name: port-53-udp
    protocol: udp
    listen: "192.0.2.1:53"
    backends:
      - "10.0.0.1:53"
      - {addr: "10.0.0.2:53", check: {fall: 6}}
    health_check: {protocol: tcp, interval_ms: 6s, fast_interval_ms: 1s}
    timeouts: {idle_ms: 5min}

  # original:20: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  - name: port-53
    listen: "192.0.2.1:53"
    backends: ["10.0.0.1:53"]
    health_check:
      protocol: udp
      send_hex: "6c6201000001000000000000076578616d706c65036f72670000010001"
      expect_pattern: "^lb[\\x80-\\xff][\\x00\\x10\\x20\\x30\\x80\\x90\\xa0\\xb0]"
      fast_interval_ms: 1min
      fall: 4

  # original:29: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  # original:43: note: `HTTP_GET`: keepalived ignores it without a `url`, so it is left out
  - name: port-443
    listen: "192.0.2.1:443"
    backends:
      - "10.0.0.1:443"
      - {addr: "10.0.0.2:443", check: {enabled: false}}
    health_check:
      protocol: http
      http_version: 1.0
      headers: ["Host: www.example.org"]
      path: /
      expect_pattern: "^(?!(?s:.*?)(?:full))"
      expect_status: [200-299]
      tls: true
      tls_settings:
        ignore_verify: true
        client_cert: /etc/keepalived/check.pem
        client_key: /etc/keepalived/check.key
      fast_interval_ms: 3s
      connect_timeout_ms: 5s
