# Imported from original. `man lb-import` says what differs for every file.

defaults:
  retries: 0
  timeouts: {idle_ms: 10min}
  passive_health:
    failures: 1
    window_ms: 10s
    eject_ms: 10s
    backoff: false
    connects_only: true
    max_ejected_percent: 100

rules:
  # original:3: note: `hash`: the hash is another one, so clients change their server once, at the
  #   move
  - name: ike-udp
    protocol: udp
    listen: "0.0.0.0:500"
    backends: ["10.0.0.1:500", "10.0.0.2:500"]
    balance: source_hash
    on_down: keep
    hash_by: host

  # original:4: note: `hash`: the hash is another one, so clients change their server once, at the
  #   move
  - name: nat-t-udp
    protocol: udp
    listen: "0.0.0.0:4500"
    backends: ["10.0.0.1:4500", "10.0.0.2:4500"]
    balance: source_hash
    on_down: keep
    hash_by: host

  - name: port-10000-20000
    listen: "0.0.0.0:10000-20000"
    backends: ["10.0.0.3"]
    retries: each
    timeouts: {connect_ms: 1min, half_closed_ms: 1s, client_closed_ms: 1s, drain_idle_ms: never}
    passive_health: {enabled: false}
