# TLS in all modes, to try: docs/tls.md says how. Make the certificates first:
#
#   scripts/generate_certs.sh

access_log: stdout

defaults:
  timeouts:
    upgrade_drain_ms: 7d      # after an upgrade, the old daemon serves its TLS connections so long

rules:
  # Clients speak TLS, the backend does not.
  - name: terminate
    listen: "127.0.0.1:8443"
    backends: ["127.0.0.1:9201"]
    tls:
      enabled: true
      cert: certs/server.pem
      key: certs/server.key
      alpn: [http/1.1]

  # Both speak TLS, and we read in between. The backend here is the rule above.
  - name: reencrypt
    listen: "127.0.0.1:8444"
    backends: ["127.0.0.1:8443"]
    tls:
      enabled: true
      cert: certs/server.pem
      key: certs/server.key
    backend_tls:
      enabled: true
      ca: certs/ca.pem
      name: localhost

  # Clients do not, the backend does.
  - name: originate
    listen: "127.0.0.1:8445"
    backends: ["127.0.0.1:8443"]
    backend_tls:
      enabled: true
      ca: certs/ca.pem
      name: localhost

  # Bytes go as they are: client and backend speak TLS with each other.
  - name: passthrough
    listen: "127.0.0.1:8446"
    backends: ["127.0.0.1:8443"]

  # The same, and the name that a client asks for says which backend it gets.
  - name: by-name
    listen: "127.0.0.1:8447"
    backends: ["127.0.0.1:8443"]
    sni:
      - names: [localhost]
        backends: ["127.0.0.1:8444"]
