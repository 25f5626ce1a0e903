# Imported from original, with 8 differences. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 1min, drain_idle_ms: never}
  retries: 3
  redispatch: false

rules:
  # original:9: differs: `timeout client-fin`: a half-closed connection ends after `idle_ms` at the
  #   latest [outage]
  # original:10: differs: `server`: the option `tcp-ut` now also ends the connection of a client
  #   that acknowledges nothing for this time [outage]
  # original:10: differs: `server`: the option `maxqueue` is left out: any number of clients may
  #   wait for their server [routing]
  # original:7: differs: `bind`: the option `maxconn` is left out: all addresses of a rule share one
  #   limit [timing]
  # original:11: differs: `server`: the option `minconn` is left out: the server has its `maxconn`
  #   at any load, so fewer clients wait [timing]
  # original:8: note: `balance`: the hash is another one, so clients change their server once, at
  #   the move
  - name: hashed
    listen: ["0.0.0.0:6000", "0.0.0.0:6001"]
    backends:
      - {name: a, addr: "10.0.2.1:6000", max_connections: 20}
      - {name: b, addr: "10.0.2.2:6000", max_connections: 20}
    balance: source_hash
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 0}
    affinity_waits: true
    timeouts: {half_closed_ms: 2min, user_timeout_ms: 5s}

  # original:3: differs: `timeout client`: a connection now ends after this time; HAProxy sends the
  #   server a FIN, and still passes on an answer that comes later [outage]
  # original:18: differs: `default-server`: the address in `init-addr` is left out: a server whose
  #   name has no address gets no clients [outage]
  # original:16: differs: `stick-table`: `nopurge` is left out: a full table forgets its oldest
  #   client [routing]
  - name: slow_answers
    listen: "0.0.0.0:7000"
    backends:
      - {name: a, addr: "a.example:7000"}
      - {name: b, addr: "b.example:7000"}
    sticky: {ttl_ms: 365d, max_clients: 1024}
    timeouts: {half_closed_ms: 0, client_closed_ms: 1h}
