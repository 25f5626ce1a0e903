# DNS over UDP and TCP. Clients ask again over TCP when an answer is too large. See docs/udp.md.
#
# If a local resolver has port 53, listen on one address of this host instead of on all.
rules:
  - name: dns-udp
    protocol: udp
    listen: ["0.0.0.0:53", "[::]:53"]
    backends: &servers ["127.0.0.1:9053", "127.0.0.2:9053"]
    udp: {answers: 1}              # a flow ends with its answer, which frees its port
    health_check:
      protocol: dns
      interval_ms: 2s
      timeout_ms: 2s
    passive_health: {failures: 3}  # "port unreachable" ejects a server before the checks notice

  - name: dns-tcp
    listen: ["0.0.0.0:53", "[::]:53"]
    backends: *servers
    timeouts: {idle_ms: 30s}
    health_check: {interval_ms: 2s, timeout_ms: 2s}
