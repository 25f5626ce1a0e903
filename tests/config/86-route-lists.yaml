# A rule has `sni` or `routes`, and only `routes` has all conditions.
rules:
  - name: a
    listen: ":443"
    sni: [{names: [a.org], clients: [10.0.0.1], backends: ["10.0.0.1:80"]}]
    routes: [{names: [b.org], backends: ["10.0.0.1:80"]}]
  - name: b
    listen: ":444"
    routes: [{name: c, sends: ssh, first_bytes_hex: [xy], timeouts: {inspect_ms: 1s}}]
