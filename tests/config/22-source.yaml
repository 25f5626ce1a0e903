# One address or several, of a rule or of a backend.
rules:
  - name: one
    listen: "0.0.0.0:81"
    source: 10.0.0.5
    retries: 16
    backends:
      - "10.0.0.1:80"
      - "[fd00::1]:80"
      - {addr: "[fd00::2]:80", source: "fd00::9"}
  - name: several
    listen: "0.0.0.0:82"
    source: [10.0.0.5, "fd00::9", "::ffff:10.0.0.6"]
    backends: ["10.0.0.1:80", "[fd00::1]:80"]
  - name: kept
    listen: "0.0.0.0:83"
    source: client
    backends:
      - "10.0.0.1:80"
      - {addr: "10.0.0.2:80", source: [10.0.0.5, client]}
      - {addr: "10.0.0.3:80", source: 10.0.0.5}
