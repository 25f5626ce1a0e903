# layer4-lb: a configuration to start from. `make run` uses it together with demo backends.
#
#   layer4-lb --check           check this file
#   layer4-lb --print-config    print it with every default written out
#   docs/configuration.md       all keys

access_log: stdout            # one line for each connection that has ended; or off, syslog, a file

defaults:
  timeouts:
    drain_idle_ms: never      # a drain does not take a silent connection for an idle one
    upgrade_drain_ms: 7d      # after an upgrade, the old daemon serves its TLS connections so long

rules:
  # Three HTTP backends; the first gets five of seven connections.
  - name: web
    listen: "0.0.0.0:8080"
    backends:
      - addr: "127.0.0.1:9101"
        weight: 5
      - "127.0.0.1:9102"      # weight 1
      - "127.0.0.1:9103"

  # Long-lived connections. With `graft` the kernel forwards each of them from its start, so they
  # survive a crash of the daemon. Without `acceleration`, the daemon chooses the fastest path.
  - name: echo
    listen: "0.0.0.0:8090"
    backends: ["127.0.0.1:9111", "127.0.0.1:9112"]
    acceleration: graft
    timeouts:
      idle_ms: 1h
