# Imported from original. `man lb-import` says what differs for every file.
# original:6: note: left out, because clients do not notice it: option forwardfor (line 6), backend
#   unused (40)

rules:
  # original:31: note: `balance`: the hash is another one, so clients change their server once, at
  #   the move
  - name: https
    listen: "0.0.0.0:443"
    client_connection_limit: 20
    allow_list: ["10.0.0.0/8", "2001:db8::/32"]
    deny_list: ["10.6.0.0/16"]
    timeouts: {inspect_ms: 5s, drain_idle_ms: never, connect_ms: 5s, idle_ms: 2h, half_closed_ms: 0}
    acl_reset: true
    retries: 3
    redispatch: false
    backends:
      - {name: old, addr: "10.0.0.9:443", source: "10.0.0.2"}
    routes:
      - name: acme
        alpn: [acme-tls/1]
        backends:
          - {name: certbot, addr: "127.0.0.1:8443"}
      - name: shop
        names: [shop.example.org, www.shop.example.org, m.shop.example.org, "**.shop.example"]
        backends: ["_web._tcp.service.consul"]
        resolve: {server: ["127.0.0.1:8600"], interval_ms: 1s, addresses: all, required: false}
        balance: source_hash
        proxy_protocol: v2
        health_check:
          protocol: http
          method: HEAD
          http_version: 1.0
          default_headers: false
          path: /ready
          host: shop.example.org
          expect_status: [200-204, 301]
          tls_settings: {ignore_verify: true, send_name: none, min_version: 1.0}
          tls: true
          interval_ms: 2s
          fast_interval_ms: 2s
          timeout_ms: 2s
          fall: 3
          rise: 2
