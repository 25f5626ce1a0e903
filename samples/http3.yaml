# HTTP/3 (QUIC) on UDP port 443, beside HTTPS on TCP port 443. TLS passes through, so the servers
# have the certificate. They announce HTTP/3 with `Alt-Svc: h3=":443"`. See docs/udp.md.
rules:
  - name: https
    listen: "0.0.0.0:443"
    backends: &servers ["127.0.0.1:9443", "127.0.0.2:9443"]
    balance: source_hash
    health_check: {interval_ms: 2s, timeout_ms: 2s}

  - name: http3
    protocol: udp
    listen: "0.0.0.0:443"
    backends: *servers
    balance: source_hash           # a client that changes its port stays with its server
    on_down: keep                  # connections continue while a check fails, as those of TCP do
    health_check: {protocol: tcp, interval_ms: 2s, timeout_ms: 2s}
