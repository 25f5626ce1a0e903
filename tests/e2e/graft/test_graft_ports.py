# SPDX-License-Identifier: MIT
"""
Local ports of grafts. A graft has no socket, so the daemon reserves its port range in the kernel:
no other program gets these ports, reservations of others stay, and the range is released after the
last graft. Flows are not grafted where the daemon cannot reserve ports.
"""
import socket

import pytest

from lbtest.daemon import NO_LEASE, rule
from lbtest.grafting import endpoint, sysctl, sysctls
from lbtest.net import Net, BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.talk import Talk

LISTEN, PORT = 6950, 7950
RESERVED, RANGE = "net.ipv4.ip_local_reserved_ports", "net.ipv4.ip_local_port_range"
OURS = {"port_min": 20000, "port_max": 20099}
# A wide port range, as tuning guides recommend it, and ports that the host's owner has reserved.
WIDE = [(LB, RANGE, "1024 65535"), (LB, RESERVED, "5000,20050-20060,30000")]
READ_ONLY = ["unshare", "--mount", "sh", "-c", "mount --bind /proc/sys /proc/sys && "
             "mount -o remount,bind,ro /proc/sys && exec \"$@\"", "sh"]


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A separate network, because daemons of other tests reserve ports in the shared one."""
    own = Net("ports")
    yield own
    own.close()


@pytest.fixture
def wide(net):
    with sysctls(net, WIDE):
        yield


def config(listen=LISTEN, acceleration="graft", **graft):
    return {"graft": {"max_flows": 64, **OURS, **graft},
            "rules": [rule("r", endpoint(LB_ADDR[4], listen), [endpoint(BACKEND_ADDR[4], PORT)],
                           acceleration=acceleration)]}


def reserved(net):
    return sysctl(net, LB, RESERVED)


def talk_to(net):
    return Talk(net, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], PORT))


def test_the_port_range_is_reserved_beside_others_and_released(daemon, net, wide):
    with daemon(config()) as d:
        assert reserved(net) == "5000,20000-20099,30000"
        assert not d.count_log(" warn ")
    assert reserved(net) == "5000,20050-20060,30000"


def test_ports_stay_reserved_while_grafts_outlive_the_daemon(daemon, net, wide):
    d = daemon(config()).start()
    d.crash()
    assert reserved(net) == "5000,20000-20099,30000"
    # Grafts of the first run may still use ports of the first range.
    d.configure(config(port_min=21000, port_max=21009))
    d.start()
    assert reserved(net) == "5000,20000-20099,21000-21009,30000"
    d.crash()
    assert d.unload() == 0
    assert reserved(net) == "5000,20050-20060,30000"


def test_ports_of_two_instances_are_released_by_the_last_one(daemon, net, wide):
    first = daemon(config()).start()
    second = daemon(config(LISTEN + 1, port_min=20090, port_max=20110)).start()
    assert second.count_log(rf"instance \S*{first.instance} has ports from 20090 to 20110 too")
    first.stop()
    assert reserved(net) == "5000,20050-20060,20090-20110,30000"
    second.stop()
    assert reserved(net) == "5000,20050-20060,30000"


def test_the_kernel_gives_no_port_of_a_graft_to_other_programs(daemon, net):
    def bound():
        with socket.socket() as s:
            s.bind(("0.0.0.0", 0))
            return s.getsockname()[1]
    with sysctls(net, [(LB, RANGE, "20000 20199")]), daemon(config()), \
            talk_to(net) as talk:
        talk.exchange(1000)
        assert talk.server.getpeername()[1] < 20100
        ports = {net.call(LB, bound) for _ in range(100)}
        assert min(ports) >= 20100, ports
        talk.finish()


def test_the_path_nat_works_where_the_kernel_has_no_port_to_give(daemon, net):
    """All ports of the kernel's range are reserved for grafts."""
    with sysctls(net, [(LB, RANGE, "20000 20099")]), \
            daemon(config(acceleration="nat", **NO_LEASE)) as d, talk_to(net) as talk:
        talk.exchange(1000)
        talk.finish()
        flow, = d.wait_flows(1)
        assert flow["carrier"] == "nat", flow


def test_without_the_right_to_reserve_flows_are_not_grafted(daemon, net, wide):
    with daemon(config(), wrap=READ_ONLY) as d:
        assert d.count_log(r" warn .*fewer flows can be grafted.*the kernel gives 89 of the 100 "
                           rf"ports.*20000-20049,20061-20099 to {RESERVED}") == 1
    with sysctls(net, [(LB, RESERVED, "")]), daemon(config(), wrap=READ_ONLY) as d:
        assert d.count_log(r" warn .*no flow is grafted.*20000-20099") == 1
        with talk_to(net) as talk:
            talk.exchange(100000)
            talk.finish()
        flow, = d.wait_flows(1)
        assert flow["why"] == "port", flow


def test_ports_the_kernel_never_assigns_need_no_reservation(daemon, net):
    with daemon(config(), wrap=READ_ONLY) as d, talk_to(net) as talk:
        assert not d.count_log(" warn ")
        talk.exchange(1000)
        wait_until(lambda: d.grafted() == 1, 5, "the flow is grafted")
        talk.finish()


def test_nat_keeps_off_ports_that_are_not_reserved(daemon, net, wide):
    with daemon(config(acceleration="nat", **NO_LEASE), wrap=READ_ONLY) as d:
        for _ in range(8):
            with talk_to(net) as talk:
                talk.exchange(10)
                assert 20050 <= talk.server.getpeername()[1] <= 20060
                talk.finish()
        assert {f["carrier"] for f in d.wait_flows(8)} == {"nat"}
        told = "nat: local ports that could not be reserved are not used"
        assert told in d.lbctl("status").stdout
        assert d.count_log(told) == 1


def test_without_a_reserved_port_nat_is_off_and_says_why(daemon, net, wide):
    with sysctls(net, [(LB, RESERVED, "")]), \
            daemon(config(acceleration="nat", **NO_LEASE), wrap=READ_ONLY) as d:
        with talk_to(net) as talk:
            talk.exchange(10)
            talk.finish()
        flow, = d.wait_flows(1)
        assert (flow["carrier"], flow["why"]) == ("relay", "port"), flow
        assert "nat: not in service (port)" in d.lbctl("status").stdout
        assert d.count_log(" warn .*nat: .*none of its local ports could be reserved") == 1
