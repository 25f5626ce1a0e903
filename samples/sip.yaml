# SIP with RTP. A phone's signalling and media must reach one server, so they must come from one
# address. A trunk that has separate media gateways does not fit. See docs/udp.md.
#
# The load balancer does not rewrite SIP. So set up each server as if it were behind NAT:
#   - It announces the load balancer's address in Contact and in SDP.
#   - It takes its RTP ports from the second rule's range.
#   - It sends to the address and port that a phone's datagrams come from (rport, symmetric RTP).
#   - It routes its answers through the load balancer (docs/client_address.md).
# Only a phone can begin a flow, so it hears the server once it has sent RTP itself.
#
# Open UDP ports 5060 and 10000-20000 in the load balancer's firewall.
defaults:
  protocol: udp
  balance: source_hash
  hash_by: host
  sticky: {table: phones}          # a phone keeps its server when another one comes or returns
  source: client

rules:
  - name: sip
    listen: "0.0.0.0:5060"
    backends: &servers ["10.0.0.11", "10.0.0.12"]  # no port: each gets the one that the client used
    on_down: keep                  # calls continue while a check fails
    timeouts: {idle_ms: 65min}     # longer than a registration, so that the server can call a phone
    health_check:
      protocol: udp
      port: 5060
      interval_ms: 1s
      timeout_ms: 2s
      send: "OPTIONS sip:check.invalid SIP/2.0\r\n\
        Via: SIP/2.0/UDP check.invalid;rport;branch=z9hG4bKcheck\r\n\
        From: <sip:lb@check.invalid>;tag=check\r\nTo: <sip:check.invalid>\r\n\
        Call-ID: check\r\nCSeq: 1 OPTIONS\r\nMax-Forwards: 0\r\nContent-Length: 0\r\n\r\n"
      expect_pattern: "^SIP/2.0 [1-4]"  # a server that refuses strangers is alive too

  # This rule has no check and no retries, because only the call's server awaits the media.
  - name: rtp
    listen: "0.0.0.0:10000-20000"
    backends: *servers
    retries: 0
    on_down: keep
