defaults: {protocol: udp, on_down: keep, proxy_protocol: v2}
rules:
  - {name: dns, listen: "0.0.0.0:5353", backends: ["10.0.0.1:5353"]}
