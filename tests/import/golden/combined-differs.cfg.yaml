# Imported from original, with 13 differences. `man lb-import` says what differs for every file.
# original:20: note: left out, because clients do not notice it: backend other (line 20)

defaults:
  timeouts: {drain_idle_ms: never, connect_ms: 2min, idle_ms: 0, half_closed_ms: 0}

rules:
  # original:8: differs: `tcp-request content accept`: clients are no longer held back for
  #   `inspect-delay` [timing]
  - name: tarpit
    listen: "0.0.0.0:25"
    backends:
      - {name: a, addr: "10.0.0.1:25"}
    retries: 3
    redispatch: false

  # original:17: differs: `tcp-request content reject`: this test of `src_conn_cur(other)` cannot be
  #   carried over, so clients that it rejects may now be served [security]
  # original:16: differs: `tcp-request content reject`: this limit now applies to all clients
  #   [outage]
  - name: untracked
    listen: "0.0.0.0:1001"
    client_connection_limit: 5
    backends:
      - {name: a, addr: "10.0.0.1:80"}
    retries: 3
    redispatch: false

  # original:25: differs: `server`: without `check`, this server now keeps its clients and its last
  #   address when its name no longer resolves [routing]
  # original:26: differs: `server`: without `check`, this server now keeps its clients and its last
  #   address when its name no longer resolves [routing]
  - name: stale
    listen: "0.0.0.0:1002"
    backends:
      - {name: a, addr: "a.example.org:80"}
      - {name: b, addr: "b.example.org:80"}
    resolve: {server: ["10.0.0.53:53"], interval_ms: 1s}
    retries: 3
    redispatch: false

  # original:31: differs: `tcp-request session reject`: this rule now sees the client's data, which
  #   HAProxy has not yet read at this point [security]
  # original:32: differs: `tcp-request content reject`: this test of `req.ssl_sni` cannot be carried
  #   over, so clients that it rejects may now be served [security]
  # original:33: differs: `tcp-request content reject`: this test of `req.ssl_sni` cannot be carried
  #   over, so clients that it rejects may now be served [security]
  # original:41: differs: `tcp-request connection reject`: this rule now sees the client's address,
  #   which HAProxy learns only later from the PROXY header [security]
  # original:37: differs: `server`: `maxconn` is left out: this server is now a route [timing]
  # original:40: note: `bind`: this unix socket is gone: the rule before it does the work of its
  #   frontend
  - name: names
    listen: "0.0.0.0:443"
    timeouts: {inspect_ms: 1s, connect_ms: 5s, idle_ms: 10min, half_closed_ms: 10s}
    routes:
      - name: refused
        match:
          - {names: [a.org]}
          - {clients: ["10.9.0.0/16"]}
        refuse: true
      - name: inner
        backends:
          - {name: a, addr: "10.0.0.3:443"}
        timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0}
        retries: 3
        redispatch: false

  # original:46: differs: `option redispatch`: without `check`, a client of `use-server` now gets
  #   exactly one try at another server [routing]
  - name: spare
    listen: "0.0.0.0:1003"
    routes:
      - name: a
        clients: ["10.0.0.0/8"]
        backends:
          - {name: a, addr: "10.0.0.1:80"}
          - {name: b, addr: "10.0.0.2:80", backup: true}
        retries: 0
      - name: spare
        backends:
          - {name: a, addr: "10.0.0.1:80"}
          - {name: b, addr: "10.0.0.2:80"}
        retries: 3

  # original:54: differs: `tcp-request connection expect-proxy`: clients that an earlier rule
  #   accepts now need the header too [outage]
  - name: some_headers
    listen: "0.0.0.0:1004"
    accept_proxy_protocol: ["0.0.0.0/0", "::/0"]
    backends:
      - {name: a, addr: "10.0.0.1:80"}
    retries: 3
    redispatch: false

  # original:60: differs: `tcp-request content reject`: a.org:443 is left out: a route matches only
  #   host names [routing]
  - name: with_port
    listen: "0.0.0.0:1005"
    timeouts: {inspect_ms: 1s, connect_ms: 5s, idle_ms: 10min, half_closed_ms: 10s}
    routes:
      - name: refused
        names: [a.org]
        refuse: true
      - name: with_port
        backends:
          - {name: a, addr: "10.0.0.1:443"}
        timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0}
        retries: 3
        redispatch: false
