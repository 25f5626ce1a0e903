cluster:
  name: lb-1
  bind_addr: "192.0.2.10:7946"
  advertise_addr: "192.0.2.11:7946"
  insecure: true
  heir: lb-1
  addresses:
    - 192.0.2.10
    - 192.0.2.11
    - 127.0.0.2
    - "::1"
    - "::ffff:192.0.2.10"
rules:
  - name: web
    listen: "0.0.0.0:80"
    source: [10.0.0.101, 192.0.2.11]
    backends: ["10.0.0.5:80"]
  - name: inside
    listen: "10.0.0.1:81"
    backends:
      - "10.0.0.5:80"
      - {addr: "10.0.0.6:80", source: 192.0.2.10}
