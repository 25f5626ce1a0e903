# SPDX-License-Identifier: MIT
"""A client that waits for one backend without a time limit does not hang when that one is gone."""
import contextlib

import pytest

from lbtest.backends import Backend, wait_status
from lbtest.nat import BACK, TO, addr, nat_rule, says_its_port
from lbtest.net import BACKEND
from lbtest.process import wait_until
from lbtest.reloading import reload
from lbtest.scene import abort

CHECKS = BACK + 5


def config(backends, **keys):
    return {"workers": 1, "rules": [nat_rule(
        backends, acceleration="relay", backend_connection_limit=1, retries=200,
        queue={"max": 9, "timeout_ms": 0}, passive_health={"enabled": False}, **keys)]}


@contextlib.contextmanager
def asking(net):
    with net.connect(*TO, 10) as client:
        client.sendall(b"?")
        yield client


@contextlib.contextmanager
def waiting_for_a_retry(net, d):
    """Yields a client that backend 0 has refused, and that waits because another one has it now."""
    def wait_for(tries, waiting):
        wait_until(lambda: d.metric("l4lb_backend_connections_total", backend=addr(0)) == tries and
                   d.metric("l4lb_queue_length") == waiting, 10, f"{waiting} clients wait")
    syn = f"tcp dport {BACK} tcp flags syn / syn,ack"
    with contextlib.closing(Backend(net, BACK, says_its_port)), asking(net) as first:
        assert first.recv(9)
        with net.nft(BACKEND, "chain c { type filter hook input priority 0; "
                              f"{syn} limit rate 1/day burst 1 packets reject with tcp reset; "
                              f"{syn} drop; }}"), asking(net) as client:
            wait_for(1, 1)
            with asking(net) as last:
                wait_for(1, 2)
                first.close()
                wait_for(3, 1)
                yield client
                abort(last)


def test_a_retry_leaves_the_queue_for_another_backend_when_its_own_is_down(net, daemon):
    backends = [{"addr": addr(0), "check": {"port": CHECKS}}, {"addr": addr(1), "backup": True}]
    keys = {"balance": "source_hash", "affinity_retries": 200, "affinity_waits": True,
            "timeouts": {"connect_ms": "1h"}, "health_check": {"interval_ms": 50, "fall": 1}}
    with contextlib.closing(Backend(net, BACK + 1, says_its_port)), \
            contextlib.closing(Backend(net, CHECKS, says_its_port)) as checked, \
            daemon(config(backends, **keys)) as d, waiting_for_a_retry(net, d) as client:
        checked.close()
        wait_status(d, 0, 5, backend=addr(0))
        assert int(client.recv(9)) == BACK + 1


def test_a_client_that_may_not_move_is_refused_when_its_backend_is_removed(net, daemon):
    keys = {"redispatch": False, "timeouts": {"connect_ms": "1h", "drain_ms": "1h"}}
    with daemon(config([addr(0)], **keys)) as d, waiting_for_a_retry(net, d) as client:
        reload(d, config([addr(1)], **keys))
        with pytest.raises(ConnectionResetError):
            client.recv(9)
