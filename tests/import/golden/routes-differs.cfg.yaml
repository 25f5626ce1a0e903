# Imported from original, with 8 differences. `man lb-import` says what differs for every file.
# original:52: note: left out, because clients do not notice it: listen inner (line 52)

defaults:
  timeouts: {drain_idle_ms: never, connect_ms: 2min, idle_ms: 0, half_closed_ms: 0}
  retries: 3
  redispatch: false

rules:
  # original:4: differs: the rule now waits for the client's data. HAProxy does so only with
  #   `tcp-request inspect-delay` and a `tcp-request content` rule that needs the data [routing]
  # original:5: differs: `use_backend`: the rule now waits for the client's data. HAProxy does so
  #   only with `tcp-request inspect-delay` and a `tcp-request content` rule that needs the data
  #   [routing]
  - name: names
    listen: "0.0.0.0:443"
    routes:
      - name: public
        names: ["**"]
        clients: ["10.0.0.0/8"]
        backends:
          - {name: a, addr: "10.0.0.1:443"}
      - name: private
        clients: ["10.0.0.0/8"]
        backends:
          - {name: b, addr: "10.0.0.2:443"}
      - name: public-2
        names: ["**"]
        backends:
          - {name: a, addr: "10.0.0.1:443"}

  - name: ports
    listen: "0.0.0.0:8000-8001"
    client_connection_limit: 1
    backends:
      - {name: a, addr: "10.0.0.1"}
    backend_connection_limit: 100
    queue: {drop_closed: without_data, max: 65535, timeout_ms: 0}
    max_connections: 200
    rule_queue: {max: 65535, timeout_ms: 0}

  - name: servers
    listen: "0.0.0.0:993"
    backends:
      - {name: a, addr: "10.0.0.1:993", drain: true}
      - {name: b, addr: "10.0.0.2:993"}

  # original:33: differs: `tcp-request content reject`: a route cannot say all that must hold for
  #   some of these clients, so they take a later route [security]
  # original:34: differs: `tcp-request content reject`: this test of `req.payload(0,0)` cannot be
  #   carried over, so clients that it rejects may now be served [security]
  # original:35: differs: `use_backend`: a client now counts as HTTP if it begins with one of the
  #   methods in `first_bytes`; HAProxy reads the whole request [routing]
  # original:36: differs: `use_backend`: public gets no clients by this test of `req.ssl_ver`, which
  #   routes cannot make [routing]
  # original:43: differs: `backend`: the servers of spare become backups of checked, with its
  #   settings [routing]
  - name: unsayable
    listen: "0.0.0.0:8443"
    timeouts: {inspect_ms: 1s}
    routes:
      - name: public
        first_bytes:
          - "GET "
          - "HEAD "
          - "POST "
          - "PUT "
          - "DELETE "
          - "CONNECT "
          - "OPTIONS "
          - "TRACE "
          - "PATCH "
          - "PROPFIND "
          - "PROPPATCH "
          - "MKCOL "
          - "COPY "
          - "MOVE "
          - "LOCK "
          - "UNLOCK "
        backends:
          - {name: a, addr: "10.0.0.1:443"}
      - name: checked
        backends:
          - {name: a, addr: "10.0.0.3:443"}
          - {name: b, addr: "10.0.0.4:443", backup: true}
        health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}

  # original:49: differs: `server`: nothing listens at this unix socket any more. Its frontend
  #   becomes a route only if all servers lead there, without `ssl`, and with the PROXY header that
  #   it expects [outage]
  - name: outer
    listen: "0.0.0.0:9443"
    backends:
      - {name: inner, addr: "unix:@inner@"}
      - {name: other, addr: "10.0.0.5:443"}
