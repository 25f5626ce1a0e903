# layer4-lb: a configuration to start from. `make run` uses it together with demo backends.
#
#   layer4-lb --check           is this file acceptable?
#   layer4-lb --print-config    the same with every default written out
#   docs/configuration.md       all keys

access_log: stdout            # one line per flow when it ends; off, stderr, syslog or a file

rules:
  # Three HTTP backends; the first gets five of seven connections.
  - name: web
    listen: "0.0.0.0:8080"
    backends:
      - addr: "127.0.0.1:9101"
        weight: 5
      - "127.0.0.1:9102"      # weight 1
      - "127.0.0.1:9103"

  # Long-lived connections: grafted at once, they go on even while the daemon is restarted. Without
  # `acceleration` a flow is grafted once it is large or old enough.
  - name: echo
    listen: "0.0.0.0:8090"
    backends: ["127.0.0.1:9111", "127.0.0.1:9112"]
    acceleration: graft
    timeouts:
      idle_ms: 1h
