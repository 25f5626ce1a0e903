# Imported from original. `man lb-import` says what differs for every file.
# original:39: note: left out, because clients do not notice it: hash-type (line 39)

defaults:
  timeouts: {connect_ms: 4s, idle_ms: 1min, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3
  shared_limits:
    - {name: global-web-80, max_connections: 1000}
  rule_queue: {max: 65535, timeout_ms: 0}

rules:
  - name: web-80
    listen: "0.0.0.0:80"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
    redispatch: false
    shared_limits:
      - {name: global-web-80, max_connections: 1000}
      - {name: frontend-web-80, max_connections: 600}

  - name: web-81
    listen: "0.0.0.0:81"
    accept_proxy_protocol: ["0.0.0.0/0", "::/0"]
    backends:
      - {name: a, addr: "10.0.0.1:80"}
    redispatch: false
    shared_limits:
      - {name: global-web-80, max_connections: 1000}
      - {name: frontend-web-80, max_connections: 600}

  - name: db
    listen: "0.0.0.0:5432"
    backends:
      - {name: a, addr: "10.0.1.1:5432"}
      - {name: b, addr: "10.0.1.2:5432"}
    backend_connection_limit: 50
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 4s}
    timeouts: {half_closed_ms: 2s, client_closed_ms: 5min}
    redispatch: false
    max_connections: 300

  # original:30: note: `balance`: the hash is another one, so clients change their server once, at
  #   the move
  - name: hashed
    listen: "0.0.0.0:6000"
    backends:
      - {name: a, addr: "10.0.2.1:6000", max_connections: 20}
      - {name: b, addr: "10.0.2.2:6000", max_connections: 30}
    balance: source_hash
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 30s}
    affinity_waits: true
    health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}
    affinity_retries: 3
    max_connections: 200
    hash_by: name

  # original:38: note: `balance`: the hash is another one, so clients change their server once, at
  #   the move
  - name: consistent
    listen: "0.0.0.0:6001"
    backends:
      - {name: a, addr: "10.0.3.1:6001"}
      - {name: b, addr: "10.0.3.2:6001"}
    balance: source_hash
    retries: 5
    affinity_retries: 3
    hash_by: name

  - name: sticky
    listen: "0.0.0.0:6002"
    backends:
      - {name: a, addr: "10.0.4.1:6002"}
      - {name: b, addr: "10.0.4.2:6002"}
    sticky: {ttl_ms: 1h, max_clients: 1024}
    affinity_retries: 1
