# TURN and STUN, over UDP and TCP. An allocation belongs to one server and to the client's address
# and port, so a call lasts only as long as its flow. See docs/udp.md.
#
# All servers have the same realm and users. Each needs a relay address of its own, which the peers
# reach without the load balancer. For coturn:
#   listening-ip=10.0.0.11
#   relay-ip=198.51.100.11
# They route their answers from port 3478 through the load balancer (docs/client_address.md).
# Without `source: client` they need no route, and TURN works, but STUN reports a wrong address.
#
# Open UDP and TCP port 3478 in the load balancer's firewall.
defaults:
  balance: source_hash
  source: client
  timeouts: {idle_ms: 15min}       # longer than an allocation lasts without a refresh

rules:
  - name: turn
    protocol: udp
    listen: "0.0.0.0:3478"
    backends: &servers ["10.0.0.11:3478", "10.0.0.12:3478"]
    on_down: keep                  # calls continue while a check fails
    health_check:                  # a STUN binding request, and its success response
      protocol: udp
      interval_ms: 1s
      timeout_ms: 2s
      send: "\x00\x01\x00\x00\x21\x12\xa4\x42health-check"
      expect: "\x01\x01"

  - name: turn-tcp
    listen: "0.0.0.0:3478"
    backends: *servers
    health_check: {interval_ms: 1s, timeout_ms: 2s}
