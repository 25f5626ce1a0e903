# What cannot hold for UDP. An anchor excuses no key whose loss would be a danger.
x-secure: &secure
  tls: {cert: a.pem}
  backend_tls: {enabled: true}
  proxy_protocol: v1
  accept_proxy_protocol: [10.0.0.9]
  bandwidth_limit: {client: {upload_per_sec: 1MB}}
  sni: [{names: [a.test], backends: ["10.0.0.2:443"]}]
rules:
  - {<<: *secure, name: quic, listen: ":443", protocol: udp, backends: ["10.0.0.1:443"]}
  - name: own
    listen: "224.0.0.251:5353"
    protocol: udp
    backends: ["10.0.0.1:53"]
    acceleration: sockmap
    same_host_bypass: true
    missing_close_notify: fin
    on_down: keep
    queue: {max: 10}
    rate_limit: {connections_per_second: 10, refuse: reset}
    health_check: {enabled: true}
    timeouts:
      connect_ms: 1s
      idle_ms: 0
      half_closed_ms: 1s
      handshake_ms: 1s
      keepalive_ms: 1s
      user_timeout_ms: 1s
  - name: spread
    listen: ":514"
    protocol: udp
    udp: {per_datagram: true}
    backends: [{addr: "10.0.0.1:514", max_connections: 5}]
    sticky: {enabled: true}
    balance: source_hash
    max_connections: 5
    backend_connection_limit: 5
    client_connection_limit: 5
  - {name: tcp, listen: ":53", udp: {answers: 1}, backends: ["10.0.0.1:53"]}
