# The daemon's configuration. After a change, `kubectl apply -k` replaces the pods one by one.
include: /run/lb-kube/*.yaml       # the rules that lb-kube makes of Services
shutdown_delay_ms: 10s             # an ending pod accepts clients for this time; /readyz fails
access_log: stdout

admin:
  metrics: "127.0.0.1:4748"        # "0.0.0.0:4748" lets Prometheus in, and anyone else

# Settings for all Services. Their annotations take precedence.
defaults:
  timeouts:
    connect_ms: 2s                 # after this time, the client of a silent pod gets another one
    keepalive_ms: 5min             # finds dead clients long before the idle timeout of 24 hours
    drain_idle_ms: never           # a drain does not take a silent connection for an idle one
    upgrade_drain_ms: 7d           # a replaced pod keeps what cannot move until it has to stop
  # Kubernetes goes on listing the pods of a dead node for about a minute.
  passive_health: {failures: 3, connects_only: true, backoff: false}

rules:
  # Keep this rule. The daemon needs one to start, and a new pod takes over from the old one only if
  # they have an address in common.
  - name: lb-kube
    listen: "127.0.0.1:4749"
    backends: ["127.0.0.1:4748"]
