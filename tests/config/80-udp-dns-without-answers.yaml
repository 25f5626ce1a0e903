rules:
  - {name: dns, protocol: udp, listen: "0.0.0.0:53", backends: ["10.0.0.11:53"]}
