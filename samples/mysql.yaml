# MySQL or MariaDB: writers connect to the primary, readers to the server with the fewest
# connections. While the primary is down, writers get the standby, which refuses to write until its
# read_only is off.
#
# The health checks log in, so that they notice a server that is full or frozen. Their user must
# exist on the primary:
#
#   CREATE USER layer4_lb@'%';
rules:
  - name: mysql-write
    listen: "0.0.0.0:8306"
    backends:
      - "127.0.0.1:3306"
      - addr: "127.0.0.1:3307"
        backup: true
    timeouts: {idle_ms: 8h}        # as long as wait_timeout of the servers
    health_check: {enabled: true, interval_ms: 2s, timeout_ms: 2s, protocol: mysql}
    on_down: reset
    on_up: reset_backups           # writers go back to the primary

  - name: mysql-read
    listen: "0.0.0.0:8307"
    backends: ["127.0.0.1:3306", "127.0.0.1:3307"]
    balance: least_connections
    timeouts: {idle_ms: 8h}
    backend_connection_limit: 150  # below max_connections of the servers
    queue: {max: 500, timeout_ms: 5s}
    health_check: {enabled: true, interval_ms: 2s, timeout_ms: 2s, protocol: mysql}
