# SPDX-License-Identifier: MIT
"""
The daemon names a host that is wrong for a shared address, and the command that mends it. The tests
show each fault's harm, run the command, and see both the harm and the message go.
"""
import re
import shutil
import socket

import pytest

from lbtest.process import wait_until
from lbtest.site import BACK, FRONT, Site, port_of

VIP = {4: "10.82.0.100", 6: "fd82::100"}
VMAC = """vrrp_instance web {
    state MASTER
    version 3
    advert_int 0.1
    interface eth0
    use_vmac
    virtual_router_id 51
    priority 255
    virtual_ipaddress {
        10.82.0.100/24
    }
}
"""


def faults(node):
    """{text: remedy} of the faults that the log has named, and has not reported as mended."""
    found = {}
    for kind, text, remedy in re.findall(r"cluster: (wrong set-up|mended): (.*?)(?:; run: (.*))?$",
                                         node.daemon.log, re.MULTILINE):
        assert (text in found) == (kind == "mended"), f"twice: {kind}: {text}"
        if kind == "mended":
            del found[text]
        else:
            found[text] = remedy
    return found


def wait_faults(node, *patterns):
    """Waits until the node has one fault for each pattern, and no other. Returns their remedies."""
    def fit():
        texts = list(faults(node))
        return len(texts) == len(patterns) and all(
            any(re.search(pattern, text) for text in texts) for pattern in patterns)
    wait_until(fit, 20, lambda: f"{patterns} are the faults: {faults(node)}", every=0.1)
    listed = node.daemon.ctl("cluster")["setup"]["faults"]
    assert {f["text"]: f["remedy"] for f in listed} == faults(node)
    return [f["remedy"] for f in listed]


def mend(node, remedies):
    for remedy in remedies:
        node.run("sh", "-ec", remedy)
    wait_faults(node)


@pytest.fixture
def site(ready_to_test, folder):
    """Two nodes without daemons, whose shared addresses are in the network of eth0."""
    made = Site(folder, 2, kinds=("relay",), families=(4, 6), shared=VIP)
    for node in made.nodes:
        node.firewall = ""
    try:
        made.lay_out()
        yield made
    finally:
        made.close()


def answers_arp(site):
    """Whether any node tells the router that it has the shared address."""
    site.router.ip(None, "neigh flush dev eth0")
    try:
        site.router.call(None, socket.create_connection, (VIP[4], port_of("relay")), 1).close()
    except OSError:
        pass
    return "lladdr" in site.router.ip(None, f"neigh show {VIP[4]}").stdout


def test_a_wrong_host_is_named_until_its_commands_have_mended_it(site):
    one = site.nodes[0]
    one.sysctl({"ipv4.conf.all.arp_ignore": 0, "ipv4.conf.all.arp_announce": 1})
    one.ip(None, f"addr del {VIP[6]}/128 dev lo", f"addr add {one.source[4]}/32 dev lo")
    one.start_daemon()
    remedies = wait_faults(one, "arp_ignore is 0 on eth0", "arp_announce is 1 on eth0",
                           f"{VIP[6]} is not on lo", f"source {one.source[4]} is on lo")
    wait_until(lambda: answers_arp(site), 20, "a node that is not the master answers")
    mend(one, remedies)
    assert not answers_arp(site)

    one.ip(None, f"addr add {VIP[4]}/24 dev lo", f"addr del {VIP[4]}/32 dev lo")
    remedies = wait_faults(one, "with the prefix /24")
    assert "local" in one.ip(None, "route get 10.82.0.4").stdout
    mend(one, remedies)
    assert "local" not in one.ip(None, "route get 10.82.0.4").stdout

    # An address outside the networks comes by ECMP, and needs no sysctl.
    one.sysctl({f"ipv4.conf.{FRONT}.arp_ignore": 0})
    wait_faults(one, "arp_ignore")
    one.config["cluster"]["addresses"] = ["192.0.2.10"]
    one.reload()
    mend(one, wait_faults(one, "192.0.2.10 is not on lo"))


def test_use_vmac_is_right_until_the_reverse_path_becomes_strict(site):
    if not shutil.which("keepalived"):
        pytest.skip("keepalived is missing (package keepalived)")
    one = site.nodes[0]
    (one.folder / "keepalived.conf").write_text(VMAC)
    one.start_daemon()
    one.start(None, "keepalived", [
        "keepalived", "--dont-fork", "--log-console", "--vrrp", "--use-file",
        one.folder / "keepalived.conf", "--pid", one.folder / "main.pid", "--vrrp_pid",
        one.folder / "vrrp.pid"], one.folder)

    def connects():
        try:
            site.connect(VIP[4], port_of("relay"), 1).close()
        except OSError:
            return False
        return True
    wait_until(connects, 20, "keepalived has set the address")
    one.sysctl({"ipv4.conf.all.rp_filter": 1})
    remedies = wait_faults(one, "rp_filter is 1 on vrrp.51")
    assert not connects()
    mend(one, remedies)
    wait_until(connects, 20, "clients are served again")
    assert one.daemon.count_log("wrong set-up") == 1


def test_a_source_on_two_nodes_is_named_on_both(site):
    one, two = site.nodes
    site.start_nodes()
    two.ip(None, f"addr add {one.source[4]}/24 dev {BACK}")
    assert wait_faults(one, f"source {one.source[4]} is on this node and on {two}") == [""]
    mend(two, wait_faults(two, f"source {one.source[4]} is on this node and on {one}"))
    wait_faults(one)

    two.config["rules"][0]["source"] = one.source[4]
    two.reload()
    wait_faults(one, f"is also a `source` of {two}")
    wait_faults(two, f"is also a `source` of {one}")
