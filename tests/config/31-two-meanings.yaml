# Each message names both meanings, or the right spelling.
admin: {metrics: 9091}
log: debug
graft: {after_bytes: 10M, after_ms: 5M, lease_ms: 1.5, max_flows: 64k}
rules:
  - name: a
    listen: [":::80", "443 ssl", 53/udp, 10.0.0.1, "ipv4@10.0.0.1:80", "unix:/run/x"]
    backends: [8080, "http://10.0.0.1:80/", "a:80, b:80", "a:80 weight=5", "${HOST}:80", "::1:80"]
    balance: random
    proxy_protocol: 1
    max_connections: unlimited
    timeouts: {connect_ms: 0.5ms, idle_ms: 010s}
    bandwidth_limit: {client: {upload_per_sec: 10Mb, download_per_sec: 10mbps}}
    accept_proxy_protocol: true
    allow_list: 10.0.0.0/8, 192.168.0.0/16
    deny_list: all
    resolve: {server: "tcp://10.0.0.2"}
    health_check: true
    tls: {cert: a.pem, alpn: off}
