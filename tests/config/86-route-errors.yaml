rules:
  - name: web
    listen: "0.0.0.0:443"
    health_check:
      enabled: false
      share: true
    sni:
      - names: [a.org]
        backends: ["10.0.0.1:443"]
        health_check: {protocol: http, path: ready}
      - names: [b.org]
        backends: [{addr: "10.0.0.2:443", check: {tls_settings: {crl: a.crl}}}]
        health_check: {share: false}
        resolve: {cluster_domain: ".."}
  - name: nowhere
    listen: "0.0.0.0:444"
    sni: []
