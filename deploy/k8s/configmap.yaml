# The configuration of deployment.yaml and daemonset.yaml. The daemon loads changes by itself.
apiVersion: v1
kind: ConfigMap
metadata:
  name: layer4-lb
data:
  lb.yaml: |
    reload_on_change: true
    shutdown_delay_ms: 10s         # an ending pod accepts clients for this time; /readyz fails
    access_log: stdout
    admin:
      metrics: "0.0.0.0:9091"      # for Prometheus, and load balancers in front; not for others
    defaults:
      timeouts:
        drain_idle_ms: never       # a drain does not take a silent connection for an idle one
        upgrade_drain_ms: 7d       # a replaced pod keeps its TLS connections until it has to stop
    rules:
      - name: web
        listen: "0.0.0.0:8080"
        # The endpoints of the headless service `web` in the namespace `default`, and the name of
        # its port.
        backends: [{service: "default/web:http"}]
        resolve: {required: false}
