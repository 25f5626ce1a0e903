# NetFlow v9 and IPFIX. An exporter sends its templates only now and then, and a collector discards
# records whose template it lacks. So an exporter must keep its collector. See docs/udp.md.
#
# The collectors tell exporters apart by their addresses, hence `source: client`. Their route to the
# exporters must lead through the load balancer (docs/client_address.md). Otherwise it does not see
# the "port unreachable" of a collector that has stopped.
#   nfcapd -p 2055 -w /var/cache/nfdump
#
# Open UDP port 2055 in the load balancer's firewall.
rules:
  - name: netflow
    protocol: udp
    listen: "0.0.0.0:2055"
    backends: ["10.0.0.11:2055", "10.0.0.12:2055"]
    balance: source_hash
    hash_by: host                  # a second rule for IPFIX's port would select the same collector
    source: client
    udp: {answers: 0}
    timeouts: {idle_ms: 1h}        # longer than an exporter pauses; the default here is a second
    on_down: keep                  # exporters stay while a check fails
    # A collector does not answer datagrams. So the check connects to another service of the host,
    # and passive health notices when only the collector has stopped.
    health_check: {protocol: tcp, port: 22, interval_ms: 1s, timeout_ms: 2s}
    passive_health: {enabled: true}
