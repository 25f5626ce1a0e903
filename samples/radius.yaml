# RADIUS. A login by EAP takes several requests, which may come from different ports and must reach
# one server. That server also gets the access point's accounting. See docs/udp.md.
#
# The servers see the load balancer's address. List that as their client, and give all access points
# its secret. With `source: client` they see each access point (docs/client_address.md).
defaults:
  protocol: udp
  balance: source_hash
  hash_by: host                    # both rules select the same server, although the ports differ
  udp: {answers: 1}
  timeouts: {idle_ms: 30s}         # as long as a server may take for an answer
  passive_health: {enabled: true}

rules:
  - name: radius
    listen: "0.0.0.0:1812"
    backends: ["127.0.0.1:9812", "127.0.0.2:9812"]

  - name: accounting
    listen: "0.0.0.0:1813"
    backends: ["127.0.0.1:9813", "127.0.0.2:9813"]
