# Rules with one sticky table need the same settings, and servers that the table can tell apart.
defaults: {sticky: {table: t}}
rules:
  - {name: a, listen: "0.0.0.0:1", backends: ["10.0.0.1:1", "10.0.0.2:1"]}
  - {name: b, listen: "0.0.0.0:2", backends: ["10.0.0.2:2", "10.0.0.1:2"], sticky: {ttl_ms: 1h}}
  - {name: c, listen: "0.0.0.0:3", backends: ["10.0.0.1:3", "10.0.0.2:3"], hash_by: name}
  - {name: d, listen: "0.0.0.0:4", backends: ["10.0.0.1:4", "10.0.0.1:5"]}
  - {name: e, listen: "0.0.0.0:5", backends: ["10.0.0.1:5", "10.0.0.3:5"]}
  - name: f
    listen: "0.0.0.0:6"
    sni:
      - {names: [f.example], backends: ["10.0.0.1:6", "10.0.0.2:6"], sticky: {ipv4_prefix: 24}}
  # Without a table, a hash over other ports of the same hosts gets a hint.
  - &hashed
    name: g
    listen: "0.0.0.0:7"
    backends: ["10.0.0.1:7", "10.0.0.2:7"]
    sticky: {enabled: false}
    balance: source_hash
  - {<<: *hashed, name: h, listen: "0.0.0.0:8", backends: ["10.0.0.1:8", "10.0.0.2:8"]}
  - {<<: *hashed, name: i, listen: "0.0.0.0:9", backends: ["10.0.0.1:9", "10.0.0.2:9"], hash_by: addr}
