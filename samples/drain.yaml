# The second backend is taken out of service: it gets no new connections. Its open connections have
# a minute to end, even the idle ones. This does the same in a running daemon:
#
#   lbctl drain web 127.0.0.1:9102 --deadline 1min
rules:
  - name: web
    listen: "0.0.0.0:8080"
    backends:
      - "127.0.0.1:9101"
      - addr: "127.0.0.1:9102"
        drain: true
    timeouts:
      drain_ms: 1min
