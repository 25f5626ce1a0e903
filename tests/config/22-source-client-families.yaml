rules:
  - name: refuses-ipv6
    listen: ["0.0.0.0:80", "[::]:80"]
    source: client
    backends: ["10.0.0.1:80"]
    sni:
      - {names: [a.example], backends: ["[fd00::1]:80"]}
  - name: unused-backend
    listen: "0.0.0.0:81"
    source: client
    backends: ["10.0.0.1:80", "[fd00::1]:80"]
  - name: own-address
    listen: "[::]:82"
    source: [client, 10.0.0.9]
    backends: ["10.0.0.1:80"]
  - name: behind-a-proxy
    listen: "[::]:83"
    source: client
    accept_proxy_protocol: ["fd00::/64"]
    backends: ["10.0.0.1:80"]
