# docker compose up: layer4-lb on this host's network, configured by ./lb.yaml.
services:
  layer4-lb:
    build: .
    image: layer4-lb:0.2.0
    # Recommended: no address translation before us, clients keep their addresses, and grafts see
    # the host's interfaces. Instead, in a network of its own, with the ports of your rules:
    #   ports: ["8080:8080", "53:53/udp"]
    network_mode: host
    cap_drop: [ALL]
    # A Docker that does not know BPF and PERFMON: docs/containers.md.
    cap_add: [BPF, NET_ADMIN, PERFMON, NET_BIND_SERVICE]
    # no-new-privileges would take these from a user who is not root.
    read_only: true
    tmpfs: ["/run:mode=1777"]      # for the admin socket of lbctl
    volumes: ["./lb.yaml:/etc/layer4-lb/lb.yaml:ro"]
    ulimits:
      nofile: 1048576
    stop_grace_period: 40s         # longer than timeouts.drain_ms
    restart: unless-stopped
