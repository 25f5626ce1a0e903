# Each of these values loads as it is written, with a warning.
access_log: "127.0.0.1:514 local0"
admin: {socket: "/run/lb.sock mode 660"}
interfaces: ["eth0,eth1", all]
rules:
  - name: a
    listen: ":443"
    queue: {timeout_ms: 5s}
    rate_limit: {connections_per_second: 10, rule_burst: 100}
    proxy_protocol: on
    allow_list: 10.1.2.3/8
    health_check: {send: "AUTH ${PASSWORD}\r\n", expect: "string +OK"}
    sni: {names: ["*"], alpn: ["h2,http/1.1"], backends: ["10.0.0.2:443"]}
  - name: b
    listen: ":80"
    backends: ["10.0.0.1:80"]
    backend_tls: {name: "str(example.org)"}
    health_check: {protocol: http, method: get, path: "/ok HTTP/1.1", host: $host}
  - name: c
    listen: ":6379"
    backends: ["10.0.0.1:6379"]
    health_check: {send: "50494e470d0a", expect_pattern: "~ PONG"}
  - name: no-warning
    listen: ":6380"
    backends: ["10.0.0.1:6379"]
    health_check: {send: "*1\r\n$4\r\nPING\r\n", expect: "12345678", expect_pattern: "PONG$"}
