# Imported from original. `man lb-import` says what differs for every file.
# original:5: note: `vrrp_instance`: keepalived goes on moving the addresses: remove only its
#   virtual servers
# original:2: note: left out, because clients do not notice it: global_defs but lvs_timeouts (line
#   2)

defaults:
  health_check: {timeout_ms: 5s, fall: 4}
  retries: 0
  source: client
  nonlocal_bind: true

rules:
  # original:13: note: `lb_kind`: backends see the client's address, but over TCP another port. They
  #   must answer through this host, which needs no rule that marks packets
  - name: port-443
    listen: "192.0.2.1:443"
    backends:
      - {addr: "10.0.0.1:443", weight: 3, check: {port: 8443}}
      - "10.0.0.2:443"
      - {addr: "10.0.0.9:443", backup: true, check: {enabled: false}}
    sticky: {ttl_ms: 6min, ipv4_prefix: 24}
    health_check:
      protocol: http
      http_version: 1.0
      path: /readyz
      expect_status: [200, 204]
      tls: true
      interval_ms: 2500ms
      fast_interval_ms: 3s
      down_interval_ms: 3s
      connect_timeout_ms: 5s
      rise: 2
    on_down: reset
    on_up: reset_backups
    redispatch: false
    timeouts: {connect_ms: 1min, idle_ms: 1h, half_closed_ms: 7s, drain_idle_ms: never}

  # original:39: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  - name: resolvers-udp
    protocol: udp
    listen: ["192.0.2.1:53", "192.0.2.2:53"]
    backends: ["10.0.0.1:53"]
    health_check:
      protocol: dns
      dns_name: example.org
      dns_type: soa
      expect_rcode: noerror
      interval_ms: 1min
      fast_interval_ms: 1min
      rise: 1
    timeouts: {idle_ms: 1min}
