# SPDX-License-Identifier: MIT
"""UDP flows at XDP. test_xdp_udp_situations.py repeats the tests of the other paths there."""
import contextlib

import pytest

from lbtest import udp_programs as programs, udp_upgrade as upgrades, xdp as xdps
from lbtest.grafting import offloads
from lbtest.net import BACKEND, CLIENT, CLIENT_ADDR
from lbtest.process import wait_until
from lbtest.source_client import route_back
from lbtest.udp import GRAFT, RELAY, unique
from lbtest.udp_xdp import Opener, at_xdp, on_graft, own_net  # fixtures

long = pytest.mark.long
FAMILIES = pytest.mark.parametrize("family", [4, pytest.param(6, marks=long)])


def check_counted(udp, client, carrier=GRAFT):
    """Ends the only flow. Its line has what the backend has seen and echoed."""
    udp.daemon.ctl("kill", "--rule", "u")
    line, size = udp.line_of(client), sum(len(seen.data) for seen in udp.seen)
    assert [line[key] for key in ("carrier", "up", "down", "datagrams_up", "datagrams_down")] == \
        [carrier, *[str(size)] * 2, *[str(len(udp.seen))] * 2]


@FAMILIES
@pytest.mark.parametrize("net", [xdps.DIRECT, pytest.param(xdps.GATEWAY, marks=long),
                                 pytest.param(xdps.SWITCH, marks=long)], indirect=True)
def test_a_flow_is_forwarded_at_xdp_and_counted_as_at_tc(udp, family):
    def in_kernel():
        return udp.daemon.metric("l4lb_udp_kernel_datagrams_total", what="forwarded")
    udp.serve(1, family)
    udp.start(udp.rule(family=family))
    client = udp.client(family)
    udp.check_at_xdp(client)
    before, sizes = in_kernel(), (0, 1, 17, 18, 19, 1452)
    with xdps.forwards(udp.daemon, len(sizes)):
        assert len({client.ask(unique(size)[:size]).peer for size in sizes}) == 1
    assert in_kernel() - before == 2 * len(sizes)
    check_counted(udp, client)


@FAMILIES
def test_the_answer_to_a_single_question_takes_xdp_and_ends_its_flow(udp, family):
    udp.serve(1, family)
    d = udp.start(udp.rule(family=family, udp={"answers": 1}))
    asked = []

    def answered_at_xdp():
        udp.open_pairs()  # no client confirms such answers, so their pair soon returns to TC
        before = xdps.packets(d, "lb1", "lb0")
        asked.extend(udp.client(family).ask(unique(40)) for _ in range(8))
        return xdps.packets(d, "lb1", "lb0") - before == 8
    wait_until(answered_at_xdp, 20, lambda: xdps.describe(d))
    assert {(line["reason"], line["up"], line["down"]) for line in d.wait_flows(len(asked), "u")} \
        == {("done", "40", "40")}


@FAMILIES
def test_datagrams_with_unfinished_checksums_take_tc_and_arrive(udp, family):
    udp.serve(1, family)
    d = udp.start(udp.rule(family=family))
    client = udp.client(family)
    udp.check_at_xdp(client)
    with offloads(udp.net, "on", "tx", sides=(CLIENT, BACKEND)), xdps.forwards_nothing(d):
        udp.check_path(client)
    assert xdps.passed(d, "checksum") >= 16
    udp.check_at_xdp(client)
    check_counted(udp, client)


@FAMILIES
def test_backends_see_the_clients_address(udp, family):
    route_back(udp.net)
    udp.serve(1, family)
    udp.start(udp.rule(family=family, source="client"))
    client = udp.client(family)
    udp.check_at_xdp(client)
    client.ask(unique(5000))
    udp.check_at_xdp(client)
    assert {seen.peer for seen in udp.seen} == {(CLIENT_ADDR[family], client.port)}
    check_counted(udp, client)


@pytest.mark.parametrize("first", ["hook", pytest.param("rule", marks=long)])
def test_udp_rules_and_the_hook_come_and_go_by_reloads(udp, first):
    def reload(*rules, hook):
        udp.reload(*rules, graft={"max_flows": 256, "hook": hook})
    udp.serve()
    udp.start(*[udp.rule()] * (first == "rule"),
              graft={"max_flows": 256, "hook": "xdp" if first == "hook" else "tc"})
    reload(udp.rule(), hook="xdp")
    udp.open_pairs()
    client = udp.client()
    udp.check_at_xdp(client)

    reload(udp.rule(), hook="tc")
    with xdps.forwards_nothing(udp.daemon):
        udp.check_path(client)
    reload(udp.rule(), hook="xdp")
    udp.open_pairs()
    udp.check_at_xdp(client)
    check_counted(udp, client)

    reload(hook="xdp")
    reload(udp.rule(), hook="xdp")
    udp.check_at_xdp(udp.client())


@pytest.mark.parametrize("how", ["upgrade", "kill"])
def test_a_flow_goes_on_at_xdp_under_the_next_daemon(udp, how):
    udp.serve()
    udp.start(udp.rule())
    client = udp.client()
    udp.check_at_xdp(client)
    if how == "upgrade":
        udp.upgrade()
    else:
        udp.daemon.crash()
        udp.check_path(client)
        udp.daemon.start()
    udp.open_pairs()
    udp.check_at_xdp(client)
    assert len({seen.peer for seen in udp.seen}) == 1
    check_counted(udp, client)


def test_the_previous_daemon_forwards_nothing_once_sockets_have_taken_its_flows(udp):
    udp.serve()
    udp.start(udp.rule())
    client = udp.client()
    udp.check_at_xdp(client)
    with upgrades.Talk([client]):
        upgrades.upgrade(udp, udp.rule(acceleration=RELAY), graft={"max_flows": 256, "hook": "tc"})
    udp.check_path(client, RELAY)
    check_counted(udp, client, RELAY)


# --- real programs --------------------------------------------------------------------------------


class Programs(programs.Site):
    def __init__(self, folder, stack):
        super().__init__(GRAFT, folder, stack, xdps.XdpNet())
        self.opener = Opener(stack.enter_context)

    def _start(self, config):
        self.opener.open_pairs(super()._start(Opener.configure(config)))
        return self.daemon


@pytest.fixture
def site(ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        made = Programs(folder, stack)
        yield made
        if made.daemon:
            made.daemon.stop(40)


def test_the_answers_of_nsd_take_xdp(site):
    for host in site.hosts:
        programs.start_nsd(site, host)
    d = site.balance("dns.yaml")
    answers = []

    def answered_at_xdp():
        site.opener.open_pairs(d)
        answers.extend(programs.dig(site, "+short", "+notcp", *["ns.example.org"] * 24).split())
        return site.opener.datagrams(d) == 24
    wait_until(answered_at_xdp, 20, lambda: xdps.describe(d))
    assert len(answers) % 24 == 0 and set(answers) == set(site.hosts)
    assert {flow["reason"] for flow in d.wait_flows(len(answers), "dns-udp")} == {"done"}


def test_a_download_by_http3_takes_xdp(site):
    programs.check_download_by_http3(site, moves=False)
    # The file has 7,000 datagrams.
    assert xdps.packets(site.daemon, "lb1", "lb0") > 3500, xdps.describe(site.daemon)
