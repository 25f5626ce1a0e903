# RADIUS. A login by EAP takes several requests, which may come from different ports and must reach
# one server. See docs/udp.md.
#
# The servers see the load balancer's address. List that as their client, and give all access points
# its secret. With `source: client` they see each access point (docs/client_address.md).
rules:
  - name: radius
    protocol: udp
    listen: "0.0.0.0:1812"
    backends: ["127.0.0.1:9812", "127.0.0.2:9812"]
    balance: source_hash
    udp: {answers: 1}
    timeouts: {idle_ms: 30s}       # as long as a server may take for an answer
    passive_health: {enabled: true}
