rules:
  - {name: a, listen: ":80", backends: ["unix:/run/layer4-lb/admin.sock"]}
  - {name: b, listen: ":81", protocol: udp, backends: ["unix:/run/a"]}
  - {name: c, listen: ":82", source: client, backends: ["unix:/run/a"]}
  - {name: d, listen: ":83", health_check: {port: 9}, backends: ["unix:/run/a"]}
  - name: e
    listen: ":84"
    sni:
      - {names: [a.example], backends: ["unix:/run/layer4-lb/admin.sock"]}
      - {names: [b.example], source: client, backends: ["unix:/run/a"]}
