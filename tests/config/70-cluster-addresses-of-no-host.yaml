cluster:
  bind_addr: "10.0.0.1:7946"
  insecure: true
  addresses: [0.0.0.0, "::", 224.0.0.18, "ff02::12", "fe80::1", 192.0.2.0/24, "192.0.2.10:80"]
rules:
  - {name: web, listen: "0.0.0.0:80", backends: ["10.0.0.5:80"]}
