# Imported from original, with 10 differences. `man lb-import` says what differs for every file.
# original:4: differs: `listen`: this address is left out: a health port has no `ssl` [outage]
# original:5: differs: `root`: a health port serves no files [outage]
# original:7: differs: `return`: this is left out: a health port neither redirects nor closes
#   without an answer [outage]
# original:8: differs: `location`: this is left out: a health port has only fixed answers, for paths
#   and their beginnings [outage]
# original:9: differs: `location`: this is left out: a health port has only fixed answers, for paths
#   and their beginnings [outage]
# original:11: differs: `server`: this server of `http` is left out: keep nginx running for it
#   [outage]
# original:12: differs: `server`: this server of `http` is left out: keep nginx running for it
#   [outage]
# original:13: differs: `server`: this server of `http` is left out: keep nginx running for it
#   [outage]
# original:6: differs: `return`: the variables in this text are not replaced [other]
# original:6: differs: `add_header` has no counterpart and is left out [other]
# original:1: note: left out, because clients do not notice it: http (line 1)

health_ports:
  - listen: ["0.0.0.0:8001"]
    paths:
      - {path: "/healthz*", body: "$hostname"}

rules:
  - name: port-5000
    listen: "0.0.0.0:5000"
    backends: ["127.0.0.1:7001"]
    retries: each
    timeouts:
      connect_ms: 1min
      half_closed_ms: 1s
      client_closed_ms: 1s
      idle_ms: 10min
      drain_idle_ms: never
