# Imported from original, with 2 differences. `man lb-import` says what differs for every file.
# original:1: note: left out, because clients do not notice it: worker_processes (line 1), events
#   (2), zone (6)

defaults:
  retries: each
  passive_health:
    failures: 1
    window_ms: 10s
    eject_ms: 10s
    backoff: false
    connects_only: true
    max_ejected_percent: 100
  timeouts: {connect_ms: 1min, idle_ms: 10min, drain_idle_ms: never}

rules:
  - name: shared
    listen: "0.0.0.0:80"
    backends:
      - {addr: "10.0.0.1:80", max_connections: 10}
      - "10.0.0.2:80"
    timeouts: {half_closed_ms: 1s, client_closed_ms: 1s}

  # original:11: differs: `server`: `max_conns` now holds for all workers together; without `zone`,
  #   each worker of nginx has this limit [outage]
  # original:23: differs: `proxy_next_upstream_timeout`: the attempts of a client have no time limit
  #   together [timing]
  - name: of_each_worker
    listen: "0.0.0.0:81"
    backends:
      - {addr: "10.0.1.1:80", max_connections: 10}
      - "10.0.1.2:80"
    timeouts: {half_closed_ms: 0}
