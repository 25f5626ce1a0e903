# Checks by datagram that could not work, or would say nothing.
x-rule: &rule {protocol: udp, backends: ["10.0.0.1:53"]}
rules:
  - {<<: *rule, name: a, listen: ":1", health_check: {protocol: udp, send: ping}}
  - {<<: *rule, name: b, listen: ":2", health_check: {protocol: dns, dns_name: a..test}}
  - name: c
    <<: *rule
    listen: ":3"
    health_check: {protocol: udp, allow_silence: true, timeout_ms: 1s}
