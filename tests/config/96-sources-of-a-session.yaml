# The first two rules get a warning. In the last one, each backend sees one address of a client.
defaults:
  source: [10.0.0.5, 10.0.0.6]
rules:
  - name: without-a-port
    listen: ["0.0.0.0:21", "0.0.0.0:30000-30009"]
    backends: ["10.0.0.1", "10.0.0.2"]
  - name: table
    listen: "0.0.0.0:80"
    sticky: {table: web}
    backends: ["10.0.0.1:80"]
  - name: one-each
    listen: "0.0.0.0:81-82"
    backends:
      - {addr: "10.0.0.1", source: [10.0.0.5, "fd00::5", "fd00::6"]}
      - {addr: "10.0.0.2", source: [client, 10.0.0.5, 10.0.0.6]}
