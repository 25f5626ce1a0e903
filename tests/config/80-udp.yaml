# The defaults of UDP rules. A harmless key that an anchor brings is ignored, with a warning.
acceleration: sockmap
x-shared: &shared
  backends: ["10.0.0.1:53"]
  timeouts: {connect_ms: 1s, max_lifetime_ms: 1h}
  same_host_bypass: true
  on_down: keep
  max_connections: 100
  queue: {max: 10}
  rate_limit: {connections_per_second: 10, refuse: reset}
  udp: {answers: 1}
rules:
  - {<<: *shared, name: dns, listen: ":53", protocol: udp}
  - {<<: *shared, name: dns-tcp, listen: ":5353"}
  - name: syslog
    listen: ":514"
    protocol: udp
    udp: {answers: 0, per_datagram: true}
    backends: ["10.0.0.1:514", {addr: "10.0.0.2:514", backup: true}]
    health_check: {port: 601}
  - name: wireguard
    listen: ":51820"
    protocol: udp
    backends: ["10.0.0.1:51820"]
    tls: {enabled: false, cert: unused.pem}
    proxy_protocol: off
