access_log: "udp://2001:db8::1"
rules:
  - {name: a, listen: ":80", backends: ["10.0.0.1:80"]}
