# SPDX-License-Identifier: MIT
"""Sticky clients that have stayed with a backup get its slots from the queue."""
import contextlib

from lbtest.backends import Backend, wait_status
from lbtest.nat import BACK, TO, addr, nat_rule, says_its_port
from lbtest.process import wait_until


def test_sticky_clients_wait_for_their_backup_after_the_primary_has_returned(net, daemon):
    rule = nat_rule([addr(0), {"addr": addr(1), "backup": True}], acceleration="relay",
                    backups="first", sticky={"enabled": True}, backend_connection_limit=1,
                    queue={"max": 9, "timeout_ms": 0},
                    health_check={"interval_ms": 50, "fall": 1, "rise": 1})
    with contextlib.ExitStack() as stack:
        def asking():
            client = stack.enter_context(net.connect(*TO, 10))
            client.sendall(b"?")
            return client
        stack.callback(Backend(net, BACK + 1, says_its_port).close)
        d = stack.enter_context(daemon({"workers": 1, "rules": [rule]}))
        wait_status(d, 0, 5, backend=addr(0))
        clients = [asking()]
        assert int(clients[0].recv(9)) == BACK + 1
        stack.callback(Backend(net, BACK, says_its_port).close)
        wait_status(d, 1, 5, backend=addr(0))
        for waiting in 1, 2, 3:
            clients.append(asking())
            wait_until(lambda n=waiting: d.metric("l4lb_queue_length") == n, 5, "the client waits")
        for served, following in zip(clients, clients[1:]):
            served.close()
            assert int(following.recv(9)) == BACK + 1
