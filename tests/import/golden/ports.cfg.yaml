# Imported from original. `man lb-import` says what differs for every file.
# original:16: note: `balance`: the hash is another one, so clients change their server once, at the
#   move

defaults:
  timeouts: {connect_ms: 5s, idle_ms: 1min, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3
  redispatch: false

rules:
  # original:10: note: `balance`: the hash is another one, so clients change their server once, at
  #   the move
  - name: ftp
    listen: ["0.0.0.0:21", "0.0.0.0:30000-30999"]
    backends:
      - {name: ftp1, addr: "10.0.0.1"}
      - {name: ftp2, addr: "10.0.0.2"}
    balance: source_hash
    health_check:
      port: 21
      interval_ms: 2s
      fast_interval_ms: 2s
      timeout_ms: 2s
      fall: 3
      rise: 2

  - name: shifted-7000
    listen: "0.0.0.0:7000"
    backends:
      - {name: a, addr: "10.0.1.1:8000"}
      - {name: b, addr: "10.0.1.2:8000"}
    balance: source_hash
    hash_by: host

  - name: shifted-7001
    listen: "0.0.0.0:7001"
    backends:
      - {name: a, addr: "10.0.1.1:8001"}
      - {name: b, addr: "10.0.1.2:8001"}
    balance: source_hash
    hash_by: host

  - name: games-10000
    listen: "0.0.0.0:10000-14999"
    backends:
      - {name: matches, addr: "10.0.2.2"}

  - name: games-15000
    listen: "0.0.0.0:15000-15999"
    backends:
      - {name: lobby, addr: "10.0.2.1:9000"}

  - name: games-16000
    listen: "0.0.0.0:16000-20000"
    backends:
      - {name: matches, addr: "10.0.2.2"}

  - name: http
    listen: "0.0.0.0:80"
    backends:
      - {name: web1, addr: "10.0.3.1:80"}
      - {name: web2, addr: "10.0.3.2:80"}
    sticky: {ttl_ms: 1h, max_clients: 10240, table: http}

  - name: https
    listen: "0.0.0.0:443"
    backends:
      - {name: tls1, addr: "10.0.3.1:443"}
      - {name: tls2, addr: "10.0.3.2:443"}
    sticky: {ttl_ms: 1h, max_clients: 10240, table: http}

  - name: inside
    listen: "10.0.4.1:3389"
    backends:
      - {name: one, addr: "10.0.4.2:3390"}
      - {name: two, addr: "10.0.4.2:3391"}
    sticky: {ttl_ms: 8h, max_clients: 1024, table: desktops}
    hash_by: name

  - name: outside
    listen: "192.0.2.1:3389"
    backends:
      - {name: one, addr: "10.0.4.2:3390"}
      - {name: two, addr: "10.0.4.2:3391"}
    sticky: {ttl_ms: 8h, max_clients: 1024, table: desktops}
    hash_by: name
