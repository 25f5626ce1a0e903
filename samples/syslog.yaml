# Syslog over UDP: few senders that keep their ports, and no answers. See docs/udp.md.
#
# The collectors see the load balancer's address. File messages by the host name inside them.
# netflow.yaml shows how a sender keeps its address and, also across pauses, its collector.
rules:
  - name: syslog
    protocol: udp
    listen: "0.0.0.0:514"
    backends: ["127.0.0.1:9514", "127.0.0.2:9514"]
    udp:
      answers: 0
      per_datagram: true           # without it, a sender keeps its collector until it pauses
    # A collector never answers a datagram, so the check connects to its TCP input. Without one,
    # write `protocol: udp, allow_silence: true`, which notices only a closed port.
    health_check: {protocol: tcp, interval_ms: 1s}
