# Passive FTP. A session has a control connection, and a data connection to another port for each
# transfer. All of them must reach one server. Active FTP does not work.
#
# The servers announce the load balancer's address, and a port of the second rule. For vsftpd:
#   pasv_address=192.0.2.1
#   pasv_min_port=30000
#   pasv_max_port=31999
# They route their answers through the load balancer (docs/client_address.md). Without
# `source: client` they need no route, but cannot tell whether a stranger opens a data connection.
#
# Open TCP ports 21 and 30000-31999 in the load balancer's firewall.
defaults:
  balance: source_hash
  hash_by: host
  sticky: {table: ftp}             # a client keeps its server when another one comes or returns
  source: client

rules:
  - name: ftp
    listen: "0.0.0.0:21"
    backends: &servers ["10.0.0.11", "10.0.0.12"]  # no port: each gets the one that the client used
    timeouts: {idle_ms: 12h}       # the control connection is silent during a transfer
    health_check:
      port: 21
      interval_ms: 1s
      timeout_ms: 2s
      steps: [{expect: "220"}, {send: "QUIT\r\n"}]

  # This rule has no check and no retries, because only the session's server awaits the connection.
  - name: ftp-data
    listen: "0.0.0.0:30000-31999"
    backends: *servers
    retries: 0
