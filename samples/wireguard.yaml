# WireGuard with a standby. Both gateways have the same private key and the same peers. After a
# failover, a client with traffic makes a new handshake within about 15 seconds. See docs/udp.md.
#
# A flow ends after three idle minutes. Give clients `PersistentKeepalive = 25` if the gateway must
# reach them after that.
rules:
  - name: wireguard
    protocol: udp
    listen: "0.0.0.0:51820"
    backends:
      - "127.0.0.1:51821"
      - {addr: "127.0.0.2:51822", backup: true}
    on_down: keep                  # tunnels continue while a check fails and the gateway answers
    on_up: reset_backups           # all clients return to the first gateway
    # WireGuard does not answer strangers, so the check connects to another service of the gateway.
    health_check: {protocol: tcp, port: 22, interval_ms: 2s, timeout_ms: 2s}
