# Settings for many connections and much traffic. docs/benchmarks.md has measurements.
workers: 0                         # one for each core
acceleration: auto                 # long or busy connections are forwarded in the kernel
access_log: off

graft:
  max_flows: 262144                # 80 MiB of kernel memory

rules:
  - name: web
    listen: "0.0.0.0:8080"
    backends: ["127.0.0.1:9101", "127.0.0.1:9102"]
    balance: random_two            # the less busy one of two random backends
    timeouts:
      connect_ms: 1s
      idle_ms: 5min
    retries: 2
