# SPDX-License-Identifier: MIT
"""
`acceleration: nat` takes `graft` for UDP. Some releases have a path `nat`, on which the kernel
begins flows that their daemon has prepared. Their flows go on, and what else they leave is freed.
"""
import socket
import sys

import pytest

from lbtest import takeover
from lbtest.daemon import PROGRAM
from lbtest.net import LB, LB_ADDR
from lbtest.process import PATIENCE, wait_until
from lbtest.udp import GRAFT, LISTEN, NAT, WAIT, open_socket
from lbtest.udp_upgrade import Talk
from lbtest.versions import releases, with_version

pytestmark = pytest.mark.parametrize("udp_path", [NAT])

WITH_NAT = releases("udp", without="no_udp_nat")
SO_GET_FILTER = 26
# Gets the listener from the test, which keeps it as a service manager does.
ACTIVATE = """
import os, socket, sys
with socket.socket(socket.AF_UNIX) as manager:
    manager.connect("\\0manager")
    fd, = socket.recv_fds(manager, 1, 1)[1]
os.dup2(fd, 3)
os.close(fd)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS="1")
os.execv(sys.argv[1], sys.argv[1:])
"""


def old_daemon(udp, daemon, release, **how):
    udp.serve(2)
    config = udp.config(udp.rule(back=(0, 1)), graft={"max_flows": 256, "lease_ms": 3600000})
    udp.daemon = with_version(daemon(config, **how), release)
    return udp.daemon


def begun_in_kernel(udp):
    """Returns a client whose flow has passed no socket. Further entries are prepared then."""
    def attempt():
        client, before = udp.client(), udp.through_sockets()
        client.ask()
        return udp.through_sockets() == before and client
    client = wait_until(attempt, WAIT, "a flow begins in the kernel")
    wait_until(lambda: udp.daemon.metric("l4lb_udp_table_flows") > len(places(udp)), WAIT,
               "entries are prepared")
    return client


def places(udp):
    return {seen[:2] for seen in udp.seen}


def check_adopted(udp, client, before):
    d = udp.daemon
    udp.check_path(client)
    assert places(udp) == before
    assert len(d.live_flows()) == d.metric("l4lb_udp_table_flows") == len(before)
    udp.wait_metric("l4lb_udp_ports", len({peer for _, peer in before}))
    new = udp.client()
    udp.check_path(new)
    d.ctl("kill", "--rule", "u")
    assert [udp.line_of(each)["carrier"] for each in (client, new)] == [NAT, GRAFT]
    assert d.metric("l4lb_udp_dropped_total") == 0 and not d.count_log("damaged")
    d.stop()


def test_a_rule_that_asks_for_nat_takes_graft_and_raises_no_alarm(udp):
    whys = {"nat": "none", "auto": "none", "graft": "configured"}
    udp.serve()
    d = udp.start(*(udp.rule(name, number, acceleration=name) for number, name in enumerate(whys)))
    for number, (name, why) in enumerate(whys.items()):
        client = udp.client(listen=number)
        udp.check_path(client)
        d.ctl("kill", "--rule", name)
        line = udp.line_of(client)
        assert (line["carrier"], line["why"]) == (GRAFT, why)
        assert d.metric("l4lb_rule_path", rule=name, carrier=GRAFT, reason=why, chosen="yes") == 1
    assert d.metric("l4lb_nat_in_service") == 1


@WITH_NAT
def test_flows_on_nat_outlive_a_failed_takeover_and_an_upgrade(udp, daemon, release):
    d = old_daemon(udp, daemon, release).start()
    client = begun_in_kernel(udp)
    udp.enter(open_socket(udp.net, LB, LB_ADDR[4], LISTEN + 1))
    with Talk([client]):
        failed = takeover.successor(d, udp.config(udp.rule(), udp.rule("busy", 1))).spawn()
        assert failed.process.wait(60) == 3
        failed.forget()
        wait_until(lambda: d.count_log("this one serves on"), WAIT, "the old daemon knows")
    begun_in_kernel(udp)
    before = places(udp)
    with Talk([client]):
        udp.upgrade()
    check_adopted(udp, client, before)


@WITH_NAT
def test_flows_on_nat_outlive_a_kill_and_a_kept_listener_loses_its_filter(udp, daemon, release):
    listener = udp.enter(open_socket(udp.net, LB, LB_ADDR[4], LISTEN))
    manager = udp.enter(udp.net.call(LB, socket.socket, socket.AF_UNIX))
    manager.bind("\0manager")
    manager.listen()
    manager.settimeout(WAIT * PATIENCE)

    def activate():
        d.spawn()
        with manager.accept()[0] as to_daemon:
            socket.send_fds(to_daemon, [b"."], [listener.fileno()])
        d.wait_ready()
    d = old_daemon(udp, daemon, release, wrap=[sys.executable, "-c", ACTIVATE])
    activate()
    client = begun_in_kernel(udp)
    before = places(udp)
    d.crash()
    # Linux does not show a filter that is an eBPF program.
    with pytest.raises(PermissionError):
        listener.getsockopt(socket.SOL_SOCKET, SO_GET_FILTER, 8)
    with_version(d, PROGRAM)
    activate()
    assert listener.getsockopt(socket.SOL_SOCKET, SO_GET_FILTER, 8) == b""
    check_adopted(udp, client, before)
