# SPDX-License-Identifier: MIT
"""
Helpers of the end-to-end tests. The most important modules:

    net      network namespaces: client - load balancer - backend
    daemon   the load balancer under test: its configuration, start, log, metrics and end
    peer     the peer program (peer.c): clients and servers that check every byte
    lane     flows of the peer program through one rule, compared with the access log
    talk     one connection with both ends in the test itself
    backends servers in threads of the test; acceptor has their accept loop
    udp      UDP clients, backends and rules, on each path
    site     several nodes that share an address; talkers has their clients
    machine  the host's memory and descriptors; kernel_log reads its warnings
    bpf      the BPF objects of a daemon

No test file imports another. Tests that several files run are in rows/ and scenarios/.

A flow is one client's connection through the load balancer together with the connection to its
backend. A carrier is the forwarding path that moves its bytes: relay (userspace), sockmap (BPF
moves them from socket to socket) or graft (BPF forwards the packets, without a socket).

Every wait has a time limit, and every process ends with the test run.
"""
