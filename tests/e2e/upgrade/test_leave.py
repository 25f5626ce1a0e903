# SPDX-License-Identifier: MIT
"""SIGUSR2: the daemon ends at once, and leaves the flows in the kernel to the next one."""
import signal

from lbtest.reloading import (  # echo is a fixture
    Flow, config, echo, is_refused, one, wait_carried)
from lbtest.shipped import flow_on_nat

HOUR = {"drain_ms": "1h"}


def test_flows_in_the_kernel_go_on_and_each_flow_gets_one_line(net, daemon, echo):
    d = daemon(config(*(one(path, i, acceleration=path, timeouts=HOUR)
                        for i, path in enumerate(("auto", "graft", "relay"))))).start()
    grafted, relayed = Flow(net, 1), Flow(net, 2)
    grafted.exchange()
    wait_carried(d, "graft", 1)
    flows = [grafted, flow_on_nat(net, d)]
    for _ in range(2):
        d.process.signal(signal.SIGUSR2)
        d.wait_stopped()
        assert is_refused(net, 0)
        for flow in flows:
            flow.exchange()
        d.start()
        flows.append(flow_on_nat(net, d))
    clients = ["%s:%d" % flow.socket.getsockname() for flow in (relayed, *flows)]
    for flow in flows:
        flow.exchange()
        flow.end()
    d.stop()
    assert [[f["reason"] == "drained" for f in d.flows() if f["client"] == client]
            for client in clients] == [[True]] + [[False]] * len(flows)
    relayed.socket.close()


def test_without_flows_nothing_stays(daemon):
    d = daemon(config(one())).start()
    d.process.signal(signal.SIGUSR2)
    d.wait_stopped(cut=0)
    d.check_gone()


def test_sockets_alone_do_not_delay_the_next_daemon(net, daemon, echo):
    d = daemon(config(one(acceleration="sockmap", timeouts=HOUR))).start()
    with Flow(net).socket:
        d.process.signal(signal.SIGUSR2)
        d.wait_stopped(cut=1)
    d.check_gone()
