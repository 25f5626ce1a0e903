# Imported from original, with 8 differences. `man lb-import` says what differs for every file.
# original:20: differs: `virtual_server`: this virtual server is left out: a rule needs an address,
#   a port of TCP or UDP, and servers [other]

rules:
  # original:2: differs: `lb_algo`: the scheduler lblc has no exact counterpart [other]
  # original:3: differs: `lb_kind`: DR becomes a proxy: backends must listen on their own address,
  #   and see that of this host [other]
  # original:4: differs: `quorum` has no counterpart and is left out [other]
  # original:6: differs: `notify_down` has no counterpart and is left out [other]
  # original:11: differs: `MISC_CHECK` has no counterpart and is left out [other]
  # original:15: differs: `real_server`: `inhibit_on_failure` holds for all servers together, so it
  #   is that of line 5 [other]
  # original:16: differs: `SMTP_CHECK`: all servers have the same check, that of line 7 [other]
  - name: port-3306
    listen: "192.0.2.1:3306"
    backends:
      - "10.0.0.1:3306"
      - {addr: "10.0.0.2:3306", check: {enabled: false}}
      - "10.0.0.3:3306"
    health_check: {interval_ms: 1min, fast_interval_ms: 1s, timeout_ms: 5s, fall: 2, rise: 1}
    on_down: reset
    retries: 0
    timeouts: {connect_ms: 1min, idle_ms: 15min, half_closed_ms: 2min}
