# Imported from original. `man lb-import` says what differs for every file.
# original:52: note: left out, because clients do not notice it: backend link (line 52), listen
#   inner (55), defaults (60), backend resting (63)

defaults:
  timeouts: {connect_ms: 5s, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3

rules:
  # original:10: note: `server`: this backup drains: HAProxy never uses it either, as no server has
  #   a check
  - name: unchecked
    listen: "0.0.0.0:1000"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80", backup: true, drain: true}
    backups: first

  - name: no_retry
    listen: "0.0.0.0:1001"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80"}
    sticky: {ttl_ms: 365d, max_clients: 1024, ipv4_prefix: 24}
    retries: 0
    redispatch: false

  - name: one_writer
    listen: "0.0.0.0:1002"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
      - {name: b, addr: "10.0.0.2:80"}
    sticky: {ttl_ms: 365d, ipv4_prefix: 0, ipv6_prefix: 0}
    health_check: {interval_ms: 2s, fast_interval_ms: 2s, timeout_ms: 2s, fall: 3, rise: 2}
    affinity_retries: 2

  - name: mapped
    listen: "0.0.0.0:1003"
    backends:
      - {name: a, addr: "10.0.0.1:80"}
    allow_list:
      - "10.0.0.0/8"
      - "100::/8"
      - "200::/7"
      - "400::/6"
      - "800::/5"
      - "1000::/4"
      - "2000::/3"
      - "4000::/2"
      - "8000::/1"
    acl_reset: true

  - name: names
    listen: "0.0.0.0:1004"
    timeouts: {inspect_ms: 1s}
    routes:
      - name: web
        names: ["mail**"]
        backends:
          - {name: a, addr: "10.0.0.1:443"}
      - name: b.net
        names: [b.net]
        backends:
          - {name: b.net, addr: "10.0.0.2:443"}
          - {name: a.net, addr: "10.0.0.1:443", backup: true, drain: true}
        retries: 2
      - name: by_name
        names: ["**.net"]
        backends:
          - {name: a.net, addr: "10.0.0.1:443", drain: true}
          - {name: b.net, addr: "10.0.0.2:443"}
