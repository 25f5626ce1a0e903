# A check by datagram has no TLS. It takes neither TLS nor a PROXY header from a TCP rule.
rules:
  - name: a
    listen: ":53"
    protocol: udp
    backends: ["10.0.0.1:53"]
    health_check: {protocol: dns, tls: true, send_proxy: true}
  - name: b
    listen: ":54"
    proxy_protocol: v2
    backend_tls: {enabled: true}
    backends: ["10.0.0.1:53", {addr: "10.0.0.2:53", check: {tls_settings: {ca: a.pem}}}]
    health_check: {protocol: udp, expect: up}
