# SPDX-License-Identifier: MIT
"""A daemon replaces another one while DNS does not answer."""
import signal

import pytest

from lbtest import dns, reloading, takeover
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.reloading import BACK, LISTEN, echo, shares  # echo is a fixture
from lbtest.versions import releases, with_version

HOST, SRV = "web.shop.svc.cluster.local", "_web._tcp.test"
SERVICE = {"service": f"shop/web:{BACK}"}


@pytest.fixture
def zone(net):
    made = dns.Zone(net, {HOST: [("A", 1, BACKEND_ADDR[4])],
                          SRV: [("SRV", 1, (1, 1, BACK + 1, HOST)),
                                ("SRV", 1, (1, 3, BACK + 2, HOST)),
                                ("SRV", 1, (2, 1, BACK + 3, HOST))]})
    yield made
    made.close()


def config(*backends, **resolve):
    resolve = {"server": dns.SERVER, "timeout_ms": 1500, "interval_ms": 1000, **resolve}
    return reloading.config(rule("r", f"{LB_ADDR[4]}:{LISTEN}", list(backends), resolve=resolve),
                            acceleration="relay")


@pytest.mark.whole
@pytest.mark.parametrize("end", ["answer", "no_such_name", "other_ends", "signal"])
def test_a_daemon_beside_another_waits_for_dns(daemon, net, zone, echo, end):
    made = config(SERVICE, f"gone.test:{BACK}", "_gone._tcp.test", required=False)
    old = daemon(made, options=["--share-listeners"]).start()
    find, zone.answer = zone.answer, dns.BAD["silent"]
    new = daemon(made, options=["--share-listeners"]).spawn()
    wait_until(lambda: new.count_log("waits for an answer"), 20, lambda: new.log)
    assert shares(net) == {0: 40}
    assert f"pid={new.pid}," not in run(*net.inside(LB), "ss", "-Hltnp").stdout
    assert new.lbctl("ready").returncode
    if end == "signal":
        new.process.signal(signal.SIGTERM)
        assert new.process.wait(5) == 3
        new.kill()
        old.stop()
        return
    if end != "other_ends":
        if end == "no_such_name":
            zone.records.clear()
        zone.answer = find
        new.wait_ready()
    old.stop()
    new.wait_ready()
    if end == "answer":
        assert shares(net) == {0: 40}
    new.stop()


def replace(old, made=None):
    new = takeover.take_over(old, made)
    takeover.wait_ended(old)
    return new


def test_upgrades_keep_addresses_weights_and_priorities_without_dns(daemon, net, zone, echo):
    d = daemon(config(SERVICE, SRV)).start()
    find = zone.answer
    for kind in ("silent", "failing"):
        zone.answer = dns.BAD[kind]
        d = replace(d)
        assert shares(net) == {0: 8, 1: 8, 2: 24}
    # The target keeps its address when only the SRV records are answered again.
    del zone.records[SRV][:2]
    zone.answer = lambda q: (find if b"_tcp" in q else dns.BAD["failing"])(q)
    wait_until(lambda: set(shares(net, 4)) == {0, 3}, 10, lambda: d.log, 0.2)
    d.stop()


def test_an_upgrade_keeps_the_address_in_use_unless_the_server_changes(daemon, zone):
    def addresses():
        return [b["address"] for b in d.ctl("backends")["backends"] if b.get("address")]

    d = daemon(config(f"{HOST}:{BACK}")).start()
    zone.records[HOST].insert(0, ("A", 1, "10.81.1.3"))
    d = replace(d)
    assert addresses() == [reloading.addr()]
    d = replace(d, config(f"{HOST}:{BACK}", server=f"{dns.SERVER}:54", required=False))
    assert not addresses()
    d.stop()


@releases("dns_server")
def test_an_upgrade_from_an_earlier_version_loses_no_address(daemon, net, zone, echo, release):
    old = with_version(daemon(config(f"{HOST}:{BACK}", required=False)), release).start()
    find, zone.answer = zone.answer, dns.BAD["failing"]
    new = takeover.successor(old).spawn()
    wait_until(lambda: new.count_log("waits for an answer|ready: "), 20, lambda: new.log)
    assert shares(net) == {0: 40}
    zone.answer = find
    new.wait_ready()
    takeover.wait_ended(old)
    assert shares(net) == {0: 40}
    new.stop()
