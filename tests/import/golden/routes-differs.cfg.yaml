# Imported from original, with 5 differences. `man lb-import` says what differs for every file.

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0}
  retries: 3
  redispatch: false

rules:
  # original:1: differs: `frontend`: each client now waits for its ClientHello; without `tcp-request
  #   inspect-delay`, HAProxy does not [other]
  # original:4: differs: `tcp-request content reject`: this condition cannot be carried over, so
  #   clients that it rejects may now be served [other]
  # original:5: differs: `use_backend`: this pattern now also takes clients without a name [other]
  # original:12: differs: `tcp-request` is left out in the backend of a route [other]
  - name: names
    listen: "0.0.0.0:443"
    backends:
      - {name: b, addr: "10.0.0.2:443"}
    sni:
      - name: public
        names: ["*"]
        backends:
          - {name: a, addr: "10.0.0.1:443"}

  - name: ports
    listen: "0.0.0.0:8000-8001"
    backends:
      - {name: a, addr: "10.0.0.1"}
    backend_connection_limit: 100
    queue: {max: 65535, timeout_ms: 0}
    client_connection_limit: 1
    max_connections: 200
    rule_queue: {max: 65535, timeout_ms: 0}

  # original:26: differs: `use-server`: while this server is down, its clients get no other one
  #   [other]
  - name: servers
    listen: "0.0.0.0:993"
    timeouts: {handshake_ms: 1s}
    without_tls: forward_silent
    backends:
      - {name: a, addr: "10.0.0.1:993", drain: true}
      - {name: b, addr: "10.0.0.2:993"}
    sni:
      - name: a
        names: [a.org]
        backends:
          - {name: a, addr: "10.0.0.1:993", drain: true}
