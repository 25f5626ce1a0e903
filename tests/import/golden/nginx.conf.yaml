# Imported from original. `man lb-import` says what differs for every file.
# original:5: note: `access_log`: the access log has its own format, and covers all rules
# original:1: note: left out, because clients do not notice it: worker_processes (line 1), events
#   (2), http (3), zone (11), reuseport (26)

access_log: {path: "udp://192.0.2.9", facility: local1}

defaults:
  retries: 0
  passive_health: {backoff: false, connects_only: true, max_ejected_percent: 100}
  timeouts: {connect_ms: 3s, half_closed_ms: 1s, client_closed_ms: 1s, drain_idle_ms: never}

rules:
  - name: dns-udp
    protocol: udp
    listen: "0.0.0.0:514"
    backends:
      - {addr: "10.0.0.1:53", weight: 2}
      - "10.0.0.2:53"
    udp: {answers: 0, per_datagram: true}
    passive_health: {enabled: false}

  - name: dns
    listen: "0.0.0.0:53"
    backends:
      - {addr: "10.0.0.1:53", weight: 2}
      - "10.0.0.2:53"
    retries: each
    passive_health: {failures: 1, window_ms: 10s, eject_ms: 10s}
    timeouts: {idle_ms: 20s}

  - name: dns-udp-2
    protocol: udp
    listen: "0.0.0.0:53"
    backends:
      - {addr: "10.0.0.1:53", weight: 2}
      - "10.0.0.2:53"
    passive_health: {failures: 1, window_ms: 10s, eject_ms: 10s}
    udp: {answers: 1}
    on_down: keep
    timeouts: {idle_ms: 20s}

  - name: db
    listen: "0.0.0.0:5432"
    backends:
      - {addr: "db.internal:5432", max_connections: 50}
      - {addr: "[2001:db8::2]:5432", backup: true}
      - {addr: "10.0.0.3:5432", drain: true}
    resolve: {addresses: all}
    balance: least_connections
    retries: 1
    passive_health: {failures: 3, window_ms: 90s, eject_ms: 90s}
    tls:
      cert: /etc/ssl/db.pem
      key: /etc/ssl/db.key
      min_version: 1.3
      ciphers: "HIGH:!aNULL:!MD5"
      groups: system
      prefer_client_ciphers: true
      session_lifetime_ms: 5min
    timeouts:
      handshake_ms: 1min
      keepalive_ms: 30min
      keepalive_interval_ms: 20s
      keepalive_probes: 10
      idle_ms: 10min
      upgrade_drain_ms: 7d
    missing_close_notify: fin
    allow_list: ["10.0.0.0/8"]
    deny_list: ["10.1.2.3"]
    client_connection_limit: 20
    acl_reset: true

  - name: port-443
    listen: "0.0.0.0:443"
    timeouts: {inspect_ms: 30s, handshake_ms: 30s, idle_ms: 10min}
    accept_proxy_protocol: ["0.0.0.0/0"]
    proxy_protocol: v1
    retries: each
    passive_health: {enabled: false}
    routes:
      - name: dns
        names: [example.org, "**.example.org", www.shop.io, shop.io]
        backends:
          - {addr: "10.0.0.1:53", weight: 2}
          - "10.0.0.2:53"
        passive_health:
          failures: 1
          window_ms: 10s
          eject_ms: 10s
          backoff: false
          connects_only: true
          max_ejected_percent: 100
      - name: "10.0.0.25_465"
        names: ["mail.**"]
        backends: ["10.0.0.25:465"]
      - name: "127.0.0.1_8443"
        sends: [tls, other]
        backends: ["127.0.0.1:8443"]
