# A rule on one address gets the clients of that address, so none of these backends is a circle.
rules:
  - {name: all, listen: [":443", "[::]:443"], backends: ["127.0.0.1:443", "localhost:443"]}
  - {name: one, listen: ["127.0.0.1:443", "[::1]:443"], backends: ["10.0.0.1:80"]}
  - {name: udp one, listen: "127.0.0.2:53", protocol: udp, backends: ["10.0.0.1:53"]}
  - {name: udp all, listen: ":53", protocol: udp, backends: ["127.0.0.2:53"]}
