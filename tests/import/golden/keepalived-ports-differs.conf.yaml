# Imported from original, with 1 difference. `man lb-import` says what differs for every file.

defaults:
  balance: source_hash
  retries: 0
  source: client
  timeouts: {idle_ms: 15min, connect_ms: 1min, half_closed_ms: 2min, drain_idle_ms: never}

rules:
  # original:2: differs: `virtual_server`: programs of this host that listen at this address, such
  #   as sshd, now keep their ports [security]
  # original:2: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  # original:4: note: `lb_algo`: the hash is another one, so clients change their server once, at
  #   the move
  - name: port-0
    listen: ["192.0.2.1:1-79", "192.0.2.1:81-65535"]
    backends: ["10.0.0.1", "10.0.0.2"]
    sticky: {ttl_ms: 10min}
    hash_by: host

  # original:11: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  # original:13: note: `lb_algo`: the hash is another one, so clients change their server once, at
  #   the move
  - name: port-80
    listen: "192.0.2.1:80"
    backends: ["10.0.0.1:8080", "10.0.0.2:8080"]
    hash_by: host

  # original:23: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  - name: ike-udp
    protocol: udp
    listen: ["192.0.2.2:500", "192.0.2.2:4500"]
    backends: ["10.0.0.3"]
    balance: least_connections
    health_check:
      protocol: tcp
      port: 22
      interval_ms: 1min
      fast_interval_ms: 1s
      timeout_ms: 5s
      fall: 2
      rise: 1
    on_down: keep
    timeouts: {idle_ms: 5min}
