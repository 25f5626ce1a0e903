# Spellings with one meaning, and one value in place of a list.
workers: "4"
reload_on_change: "true"
interfaces: eth0
admin: {metrics: "localhost:9100"}
graft: {after_bytes: 10KB, after_ms: 1.5s, port_min: "20000"}
rules:
  - name: port
    listen: [8080, "*:8081", "localhost:8082", "tcp://:8083", "TCP://[::1]:8084", 8090-8092]
    backends: tcp://10.0.0.1:80
    balance: roundrobin
    timeouts: {idle_ms: 1h30m, connect_ms: 2 seconds}
    bandwidth_limit: {client: {upload_per_sec: 10mb, download_per_sec: 100Mbit/s}}
    proxy_protocol: send-proxy
    allow_list: 10.0.0.0/8
    health_check: {protocol: http, expect_status: 2xx, address: "[::1]"}
    passive_health: {max_ejected_percent: 30%}
  - name: dns
    protocol: udp
    listen: udp://*:5353
    backends: {addr: "udp://10.0.0.1:53", weight: "2"}
    balance: least_conn
    resolve: {server: "udp://localhost", family: V4_ONLY}
  - name: routes
    listen: 8443
    balance: leastconn
    proxy_protocol: 2
    sni:
      names: example.org
      alpn: h2
      backends: "tcp://10.0.0.1:443"
      balance: source
      health_check: {steps: {expect: "+OK"}}
