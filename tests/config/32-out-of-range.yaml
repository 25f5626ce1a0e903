workers: 257
rules:
  - name: range
    listen: "0.0.0.0:80"
    backends:
      - {addr: "10.0.0.1:80", weight: 0}
      - {addr: "10.0.0.2:80", weight: 257}
      - {addr: "10.0.0.3:80", max_connections: -1}
      - "10.0.0.4:0"
      - "10.0.0.5:65536"
    retries: 18446744073709551616
    timeouts: {connect_ms: 0, idle_ms: 366d, drain_ms: 5 weeks, handshake_ms: 1.5h}
    rate_limit: {enabled: true, requests_per_second: 0, burst: 010, ipv6_prefix: 129}
    bandwidth_limit: {enabled: true, client: {upload_per_sec: 2TiB, download_per_sec: 1M}}
    health_check: {enabled: true, expect_status: [99, 600, 300-200, 200-, -200, 2000-3000]}
