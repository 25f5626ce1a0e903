# OpenVPN over UDP. Only one server has a tunnel's keys. See docs/udp.md.
#
# The servers trust the same certificates, and each has a subnet of its own for its clients:
#   server 10.8.11.0 255.255.255.0
#   keepalive 10 60
# `keepalive` keeps the flow of a quiet tunnel, and lets a client reconnect when its server has died.
# The servers see the load balancer's address, and need no route.
#
# Open UDP port 1194 in the load balancer's firewall.
rules:
  - name: openvpn
    protocol: udp
    listen: "0.0.0.0:1194"
    backends: ["10.0.0.11:1194", "10.0.0.12:1194"]
    balance: source_hash           # a client that changes its port stays with its server
    on_down: keep                  # tunnels continue while a check fails
    # With `tls-crypt`, OpenVPN does not answer strangers. So the check connects to another service
    # of the host, and passive health notices when only OpenVPN has stopped.
    health_check: {protocol: tcp, port: 22, interval_ms: 1s, timeout_ms: 2s}
    passive_health: {enabled: true}
