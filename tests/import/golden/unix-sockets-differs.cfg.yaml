# Imported from original, with 1 difference. `man lb-import` says what differs for every file.
# original:2: note: left out, because clients do not notice it: chroot (line 2), stats socket (3)

defaults:
  timeouts: {connect_ms: 2min, idle_ms: 0, half_closed_ms: 0, drain_idle_ms: never}
  retries: 3
  redispatch: false

rules:
  # original:6: note: `server`: the daemon's user must be allowed to write to
  #   /var/lib/haproxy/run/a.sock
  # original:7: note: `server`: the daemon's user must be allowed to write to
  #   /var/lib/haproxy/b.sock
  - name: app
    listen: "0.0.0.0:80"
    backends:
      - {name: a, addr: "unix:/var/lib/haproxy/run/a.sock"}
      - {name: b, addr: "unix:/var/lib/haproxy/b.sock"}
      - {name: c, addr: "unix:@c@"}
      - {name: d, addr: "unix:@d"}

  # original:12: differs: `server`: this server is left out: it is HAProxy's `stats socket` [outage]
  # original:13: note: `server`: the daemon's user must be allowed to write to
  #   /var/lib/haproxy/tmp/e.sock
  - name: commands
    listen: "0.0.0.0:81"
    backends:
      - {name: e, addr: "unix:/var/lib/haproxy/tmp/e.sock"}
