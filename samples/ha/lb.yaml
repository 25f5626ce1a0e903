# The same for every node. The nodes know nothing of each other, so a change of nodes cuts
# connections; with lb-1.yaml it does not. See docs/ha.md.
rules:
  - name: web
    # Any address, because the virtual address moves between the nodes.
    listen: "0.0.0.0:80"
    balance: source_hash
    backends: ["10.82.0.201:8080", "10.82.0.202:8080", "10.82.0.203:8080"]
    health_check: {enabled: true}

admin:
  metrics: "127.0.0.1:9091"
