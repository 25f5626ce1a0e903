# Imported from original, with 11 differences. `man lb-import` says what differs for every file.
# original:2: differs: `lvs_sync_daemon`: connections now end when their address moves to another
#   host [outage]
# original:33: differs: `virtual_server`: this virtual server is left out: a rule needs an address,
#   a port of TCP or UDP, and servers [outage]
# original:1: note: left out, because clients do not notice it: global_defs (line 1)

defaults:
  health_check: {interval_ms: 1min, fast_interval_ms: 1s, timeout_ms: 5s, fall: 2, rise: 1}
  retries: 0
  timeouts: {connect_ms: 1min, idle_ms: 15min, half_closed_ms: 2min, drain_idle_ms: never}

rules:
  # original:7: differs: `lb_kind`: DR becomes a proxy: backends must listen on their own address,
  #   and see that of this host [outage]
  # original:20: differs: `real_server`: `inhibit_on_failure` holds for all servers together, so it
  #   is that of line 9 [outage]
  # original:6: differs: `lb_algo`: the scheduler lblc has no exact counterpart [routing]
  # original:10: differs: `uthreshold`: a full server now gets a client as soon as one connection
  #   has ended; IPVS waits for a quarter of them [routing]
  # original:16: differs: `MISC_CHECK`: this check has no counterpart and is left out [routing]
  # original:21: differs: `SMTP_CHECK`: all servers have the same check, that of line 12 [routing]
  # original:8: differs: `quorum` has no counterpart and is left out [other]
  # original:11: differs: `notify_down` has no counterpart and is left out [other]
  - name: port-3306
    listen: "192.0.2.1:3306"
    backends:
      - {addr: "10.0.0.1:3306", max_connections: 100}
      - {addr: "10.0.0.2:3306", check: {enabled: false}}
      - {addr: "10.0.0.3:3306", check: {connect_timeout_ms: 5s}}
    on_down: reset

  # original:27: differs: `lb_algo`: the clients of a failed server now get another one; with
  #   `inhibit_on_failure`, IPVS refuses them [routing]
  # original:25: note: `virtual_server`: backends see the client's address, but over TCP another
  #   port. They must answer through this host, which needs no rule that marks packets
  # original:27: note: `lb_algo`: the hash is another one, so clients change their server once, at
  #   the move
  - name: port-25
    listen: "192.0.2.1:25"
    backends: ["10.0.0.1:25"]
    balance: source_hash
    health_check:
      steps:
        - {expect: "220"}
        - {send: "HELO smtpchecker.keepalived.org\r\n", expect: "250"}
        - {send: "QUIT\r\n"}
      connect_timeout_ms: 5s
    source: client
