cluster:
  bind_addr: "10.0.0.1:7946"
  insecure: true
  addresses: [192.0.2.10, "2001:db8::10"]
  heir: lb-2
rules:
  # These have no warning.
  - {name: right, listen: "0.0.0.0:80", source: 10.0.0.101, backends: ["10.0.0.5:80", "app:80"]}
  - {name: inside, listen: "10.0.0.1:81", backends: ["10.0.0.5:80"]}
  - {name: local, listen: "0.0.0.0:82", backends: ["127.0.0.1:8080", "unix:/run/app.sock"]}
  # These have one each.
  - {name: none, listen: "192.0.2.10:83", backends: ["10.0.0.5:80", "10.0.0.6:80"]}
  - {name: family, listen: "0.0.0.0:84", source: 10.0.0.101, backends: ["[2001:db8::5]:80"]}
  - {name: client, listen: "0.0.0.0:85", source: [client, 10.0.0.101], backends: ["10.0.0.5:80"]}
  - {name: fixed, listen: "0.0.0.0:86", backends: [{addr: "10.0.0.5:80", source: 10.0.0.1}]}
  - name: routes
    listen: "0.0.0.0:443"
    source: 10.0.0.101
    sni:
      - {names: [a.example], backends: ["10.0.0.5:443"]}
      - {names: [b.example], backends: ["10.0.0.6:443"], source: client}
