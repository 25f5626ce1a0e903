access_log: {path: "tcp://logs.invalid", facility: local3}
rules:
  - {name: a, listen: ":80", backends: ["10.0.0.1:80"]}
