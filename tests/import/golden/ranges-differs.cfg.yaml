# Imported from original, with 3 differences. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 5s, idle_ms: 1min, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3

rules:
  # original:7: differs: `option redispatch`: at a port of a range, a client gets no other server
  #   when one without a port fails; list the ports one by one in `listen` to get that [outage]
  - name: range
    listen: "0.0.0.0:8000-8001"
    backends:
      - {name: a, addr: "10.0.0.1"}
      - {name: b, addr: "10.0.0.2"}

  # original:18: differs: `option redispatch`: at a port of a range, a client gets no other server
  #   when one without a port fails; list the ports one by one in `listen` to get that [outage]
  - name: mixed
    listen: ["0.0.0.0:21", "0.0.0.0:30000-30999"]
    backends:
      - {name: a, addr: "10.0.0.1"}
      - {name: b, addr: "10.0.0.2"}

  - name: single-ports
    listen: ["0.0.0.0:8010", "0.0.0.0:8011"]
    backends:
      - {name: a, addr: "10.0.0.1"}
      - {name: b, addr: "10.0.0.2"}

  - name: fixed-port
    listen: "0.0.0.0:8020-8021"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80"}

  - name: no-retries
    listen: "0.0.0.0:8030-8031"
    backends:
      - {name: a, addr: "10.0.0.1"}
      - {name: b, addr: "10.0.0.2"}
    retries: 0
    redispatch: false

  # original:44: differs: `server`: this server now gets only ports on which the rule listens, not
  #   any port that a PROXY header names [outage]
  - name: behind-a-proxy
    listen: ["0.0.0.0:8040", "0.0.0.0:8041"]
    accept_proxy_protocol: ["0.0.0.0/0", "::/0"]
    backends:
      - {name: a, addr: "10.0.0.1"}
