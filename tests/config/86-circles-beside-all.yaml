# Only a rule of the same address, family and protocol takes a connection from the rule on all.
rules:
  - {name: other address, listen: ":81", backends: ["127.0.0.2:81"]}
  - {name: a, listen: "127.0.0.1:81", backends: ["10.0.0.1:80"]}
  - {name: other family, listen: "[::]:82", backends: ["localhost:82"]}
  - {name: b, listen: "127.0.0.1:82", backends: ["10.0.0.1:80"]}
  - {name: other protocol, listen: ":83", backends: ["127.0.0.1:83"]}
  - {name: c, listen: "127.0.0.1:83", protocol: udp, backends: ["10.0.0.1:80"]}
  - {name: there, listen: ":84", backends: ["127.0.0.2:84"]}
  - {name: and back, listen: "127.0.0.2:84", backends: ["127.0.0.1:84"]}
  - {name: d, listen: ":85", backends: ["10.0.0.1:80"]}
  - {name: itself, listen: "127.0.0.1:85", backends: ["0.0.0.0:85"]}
