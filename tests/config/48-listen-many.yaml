rules:
  - {name: a, listen: ":1000-3000", backends: ["10.0.1.1:81"]}
  - {name: overlaps, listen: ":3000-5000", backends: ["10.0.1.1:81"]}
  - {name: at_first, listen: "10.0.0.1:1000", backends: ["10.0.1.1:81"]}
  - {name: inside, listen: ":2000-2010", backends: ["10.0.1.1:81"]}
  - {name: one_address, listen: "10.0.0.2:3000-6000", backends: ["10.0.1.1:81"]}
  - {name: datagrams, protocol: udp, listen: ":1000-3000", backends: ["10.0.1.1:81"]}
  - {name: local, protocol: udp, listen: "10.0.0.3:20000-40000", backends: ["127.0.0.1"]}
