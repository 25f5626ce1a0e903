# Imported from original, with 12 differences. `man lb-import` says what differs for every file.
# original:13: differs: this server is left out: no client of it reaches a backend
# original:13: differs: `return` has no counterpart and is left out
# original:14: differs: the rule port-8 is left out: cert: missing; tls needs cert or certificates

defaults:
  timeouts: {connect_ms: 1min, idle_ms: 10min}

rules:
  # original:2: differs: this entry is left out: wildcards cannot say its regular expression
  # original:4: differs: clients without a name now go to the default
  # original:7: differs: this method has no counterpart: servers take turns
  # original:8: differs: `slow_start=5s` has no counterpart and is left out
  # original:8: differs: the weights are rounded, as they may be at most 256
  # original:9: differs: `max_fails` and `fail_timeout` hold for all servers together, so they are
  #   those of 10.0.0.1:443
  # original:10: differs: this server is left out: a backend needs a host and a port
  # original:12: differs: this rate now holds for all connections of a client together
  - name: port-443
    listen: "0.0.0.0:443"
    timeouts: {handshake_ms: 30s}
    bandwidth_limit: {client: {download_per_sec: 2MiB}}
    sni:
      - name: odd
        names: [a.org]
        backends:
          - {addr: "10.0.0.1:443", weight: 256}
          - "10.0.0.2:443"
        retries: each
        passive_health:
          failures: 1
          window_ms: 10s
          eject_ms: 10s
          backoff: false
          connects_only: true
          max_ejected_percent: 100

  # original:15: differs: `preread_by_lua_block` has no counterpart and is left out
  - name: port-9
    listen: "0.0.0.0:9"
    backends: ["10.0.0.1:9"]
    retries: each
