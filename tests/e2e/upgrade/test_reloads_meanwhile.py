# SPDX-License-Identifier: MIT
"""Reloads through the admin socket neither cancel a takeover, nor get lost in it."""
import contextlib
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from lbtest import takeover
from lbtest.process import wait_until
from lbtest.reloading import Flow, config, echo, one, where  # echo is a fixture


def towards(backend):
    return config(one(back=[backend], acceleration="relay"))


@contextlib.contextmanager
def reloading(d):
    """Runs `lbctl reload` again and again. Each must succeed."""
    over = threading.Event()

    def ask():
        while not over.is_set():
            assert d.ctl("reload")["applied"]
    with ThreadPoolExecutor() as pool:
        asking = pool.submit(ask)
        try:
            yield
        finally:
            over.set()
        asking.result()


def test_takeovers_succeed_among_reloads(net, daemon, echo):
    d = daemon(config(one(acceleration="auto"))).start()
    flow = Flow(net)
    with reloading(d):
        for _ in range(2):
            old, d = d, takeover.take_over(d)
            takeover.wait_ended(old)
            flow.exchange()
    flow.end()
    d.stop()


def test_a_reload_follows_a_takeover_that_fails(net, daemon, echo):
    with daemon(towards(0)) as d, ThreadPoolExecutor() as pool:
        with takeover.Peer(d) as peer:
            peer.hello()
            assert peer.take_offer()[-1] == takeover.OFFERED
            d.configure(towards(1))
            asking = pool.submit(d.ctl, "reload")
            with pytest.raises(TimeoutError):
                asking.result(0.5)
            assert where(net) == 0
        assert asking.result()["applied"]
        assert where(net) == 1


def test_the_new_daemon_notices_a_change_after_it_has_read_the_files(net, daemon, echo):
    d = daemon(towards(0)).start()
    d.process.signal(signal.SIGSTOP)
    new = takeover.successor(d).spawn()
    wait_until(lambda: "socket:" in new.fd_names(), 10, "it has read the file, and connects")
    new.configure(towards(1))
    d.process.signal(signal.SIGCONT)
    takeover.wait_ended(d)
    wait_until(lambda: where(net) == 1, 5, lambda: new.log)
    new.stop()
