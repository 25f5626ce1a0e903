# Imported from original, with 5 differences. `man lb-import` says what differs for every file.

defaults:
  retries: each
  timeouts:
    idle_ms: 10min
    connect_ms: 1min
    half_closed_ms: 1s
    client_closed_ms: 1s
    drain_idle_ms: never

rules:
  - name: port-53
    listen: "0.0.0.0:53"
    backends: ["10.0.0.1:53"]
    client_connection_limit: 5

  # original:2: differs: `limit_conn`: each rule now counts a client's connections by itself
  #   [security]
  - name: port-53-udp
    protocol: udp
    listen: "0.0.0.0:53"
    backends: ["10.0.0.1:53"]
    retries: 0
    client_connection_limit: 5

  # original:4: differs: `proxy_pass`: at a port of a range, a client gets no other address of this
  #   name when one fails; list the ports one by one to get that [outage]
  - name: port-7000-7010
    listen: "0.0.0.0:7000-7010"
    backends: [games.example.org]
    resolve: {addresses: all, server: ["10.0.0.53"], required: false}
    passive_health:
      failures: 1
      window_ms: 10s
      eject_ms: 10s
      backoff: false
      connects_only: true
      max_ejected_percent: 100

  # original:12: differs: `proxy_next_upstream_tries`: a client that has used up its tries now gets
  #   a backup [routing]
  - name: three
    listen: "0.0.0.0:80"
    backends:
      - "10.0.1.1:80"
      - "10.0.1.2:80"
      - "10.0.1.3:80"
      - {addr: "10.0.1.4:80", backup: true}
    retries: 1
    passive_health:
      failures: 1
      window_ms: 10s
      eject_ms: 10s
      backoff: false
      connects_only: true
      max_ejected_percent: 100

  # original:14: differs: `map`: the entry `~^192.168.1.` is left out: a route cannot say it
  #   [routing]
  # original:15: note: `map`: a dot without a backslash now matches only a dot
  - name: port-81
    listen: "0.0.0.0:81"
    backends: ["10.0.2.2:81"]

  # original:20: differs: `proxy_pass`: the service does not see /tmp/hidden.sock: move the socket
  #   to /run, or change the unit as backends.md says under "Unix sockets" [outage]
  - name: port-82
    listen: "0.0.0.0:82"
    backends: ["unix:/tmp/hidden.sock"]
