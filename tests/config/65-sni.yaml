rules:
  - name: web
    listen: "0.0.0.0:443"
    backends: ["10.0.0.1:443"]
    sni:
      - {names: [a.example.org, "a*.example.org", "*.*.org", "a..org", ".org", "a b", "*."], backends: ["10.0.0.2:443"]}
      - {names: [A.EXAMPLE.ORG], backends: ["10.0.0.3:443"]}
      - {name: web, names: [b.example.org], alpn: [h2], backends: ["10.0.0.3:443"]}
      - {name: web, names: [b.example.org], backends: ["10.0.0.3:443"]}
  - name: web/web
    listen: "0.0.0.0:444"
    backends: ["10.0.0.1:443"]
  - name: tls behind
    listen: "0.0.0.0:446"
    backends: ["10.0.0.1:443"]
    backend_tls: {enabled: true}
    sni: [{names: [a.example.org], backends: ["10.0.0.2:443"]}]
