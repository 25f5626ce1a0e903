rules:
  - {name: any, listen: "0.0.0.0:80", backends: ["10.0.0.1:80"]}
  - {name: one, listen: "192.0.2.1:80", backends: ["10.0.0.1:80"]}
  - {name: six, listen: "[2001:db8::1]:80", backends: ["10.0.0.1:80"]}
  - {name: all six, listen: "[::]:80", backends: ["10.0.0.1:80"]}
  - {name: mapped, listen: "[::ffff:192.0.2.1]:80", backends: ["10.0.0.1:80"]}
  - {name: metrics, listen: "0.0.0.0:9091", backends: ["10.0.0.1:80"]}
  - {name: any again, listen: ":80", backends: ["10.0.0.1:80"]}
  - {name: six again, listen: "[2001:db8::1]:80", backends: ["10.0.0.1:80"]}
