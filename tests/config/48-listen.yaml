rules:
  - {name: a, listen: ["10.0.0.1:80", ":80"], backends: ["10.0.1.1:81"]}
  - {name: b, listen: ":90-99", backends: ["10.0.1.1:81", "127.0.0.1:95"]}
  - {name: c, listen: [":100", ":95"], backends: ["10.0.1.1:81"]}
