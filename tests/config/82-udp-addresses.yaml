# Ports and loops count for each protocol by itself.
udp: {port_min: 30000}
cluster: {bind_addr: "127.0.0.1:7946", insecure: true}
rules:
  - {name: itself, listen: ":53", protocol: udp, backends: ["127.0.0.1:53"]}
  - {name: to-udp, listen: ":54", protocol: udp, backends: ["127.0.0.1:55"]}
  - {name: to-tcp, listen: ":55", backends: ["127.0.0.1:54"]}
  - {name: twice, listen: "0.0.0.0:54", protocol: udp, backends: ["10.0.0.2:54"]}
  - {name: gossip, listen: ":7946", protocol: udp, backends: ["10.0.0.2:54"]}
