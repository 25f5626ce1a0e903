# A generated file may have a service without endpoints.
rules:
  - {name: a, listen: "0.0.0.0:80", backends: [], health_check: {protocol: http}}
  - {name: b, listen: "0.0.0.0:443", sni: [{names: [shop.example], backends: []}]}
  - {name: c, listen: "0.0.0.0:5000", protocol: udp, backends: [], balance: source_hash}
