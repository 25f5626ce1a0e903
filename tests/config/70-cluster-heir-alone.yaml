cluster:
  bind_addr: "10.0.0.1:7946"
  insecure: true
  heir: "10.0.0.2:7946"
rules:
  - {name: web, listen: "0.0.0.0:80", backends: ["10.0.0.5:80"]}
