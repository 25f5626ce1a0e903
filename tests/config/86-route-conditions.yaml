# Conditions of `routes` that contradict the route, or leave it no client.
rules:
  - name: a
    listen: ":443"
    tls: {cert: a.pem, alpn: [h2]}
    without_tls: forward
    routes:
      - {clients: [10.0.0.0/8], backends: ["10.0.0.1:80"]}
      - {name: empty, clients: [], match: [{names: []}], backends: ["10.0.0.1:80"]}
      - {name: own, first_bytes: [SSH-], tls: {cert: b.pem}, backends: ["10.0.0.1:80"]}
      - {name: both, refuse: true, backends: ["10.0.0.1:80"]}
      - {name: both, match: [{names: ["a..org"]}, {alpn: [h3]}], refuse: true}
      - {name: at, first_bytes_at: 2, tls: {key: b.key, client_crl: c.pem}, refuse: true}
      - {names: [a.org], sends: other, tls: {enabled: false}, backends: ["10.0.0.1:80"]}
  - name: b
    listen: ":444"
    backend_tls: {ca: a.pem}
    sni:
      - {names: [a.org], backends: ["10.0.0.1:80"]}
      - {name: nameless, backends: ["10.0.0.1:80"]}
