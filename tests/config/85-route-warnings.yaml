# A route with settings gets a rule's warnings. One about an inherited key is given once, and "does
# nothing" only if the key does nothing anywhere.
rules:
  - name: own keys
    listen: "0.0.0.0:443"
    without_tls: forward
    sni:
      - names: [a.org]
        backends: ["10.0.0.1:443", "10.0.0.1:443"]
        queue: {max: 5}
        on_down: reset
  - name: inherited keys
    listen: "0.0.0.0:444"
    queue: {max: 5}
    balance: first
    backups: first
    health_check: {interval_ms: 30s, path: /x, database: d}
    sni:
      - names: [a.org]
        backends: ["10.0.0.1:443"]
        backend_connection_limit: 10
        health_check: {protocol: http}
      - names: [b.org]
        backends: [{addr: "10.0.0.2:443", check: {port: 80}}]
        balance: random_two
        health_check: {enabled: false}
