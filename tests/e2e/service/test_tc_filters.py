# SPDX-License-Identifier: MIT
"""
The TC filters of every row of userspace/kernel/attach.c: they come back when others remove them,
and a new daemon finds those of an older one.
"""
import re
import signal

import pytest

from lbtest.process import wait_until
from lbtest.site import Site
from lbtest.versions import releases

DEVICE = "eth9"
CREATE = (f"link add {DEVICE} index 99 type veth", f"addr add 10.99.0.1/24 dev {DEVICE}")
PRIORITIES = {"tc_admit": 0xefff, "tc_graft": 0xf000, "tc_steer_in": 0xf001,
              "tc_steer_out": 0xf002, "tc_passing": 0xf003}
# The kernel takes no filter for an interface whose filters are in a shared block.
BLOCK = f"qdisc add dev {DEVICE} ingress_block 7 clsact"
DELETE = f"qdisc del dev {DEVICE} clsact"


def site_with_all_programs(folder):
    return Site(folder, count=1, kinds=("graft",), heirs=False, source="client",
                deny_list=["10.99.0.2"])


def filters(node):
    """The set of (program, priority, handle, id of the program)."""
    shown = node.run("tc", "-batch", "-", stdin=(
        f"filter show dev {DEVICE} ingress\nfilter show dev {DEVICE} egress\n")).stdout
    return {(name, int(priority), handle, number) for priority, handle, name, number
            in re.findall(r"pref (\d+) .* handle (\w+) (\w+):\[(\d+)\]", shown)}


def in_service(node):
    return node.daemon.metric("l4lb_admission_in_service", interface=DEVICE)


def wait_for_all(node):
    wait_until(lambda: sorted(f[:2] for f in filters(node)) == sorted(PRIORITIES.items()) and
               in_service(node), 20, lambda: f"all are attached: {filters(node)}", every=0.1)
    return filters(node)


def add_device(node):
    """Its tcx link cannot be pinned, so tc_graft gets a filter on every kernel."""
    for links in node.daemon.pin_dir.glob("*/links"):
        links.chmod(0o500)
    node.ip(None, *CREATE)
    return wait_for_all(node)


def unseen(node, program, *commands):
    """The daemon learns of the commands when all are done."""
    node.daemon.process.signal(signal.SIGSTOP)
    try:
        node.run(program, "-batch", "-", stdin="\n".join(commands) + "\n")
    finally:
        node.daemon.process.signal(signal.SIGCONT)


@pytest.fixture(name="node", scope="module")
def node_fixture(tmp_path_factory):
    with site_with_all_programs(tmp_path_factory.mktemp("site")) as site:
        yield site.nodes[0]


@pytest.fixture(name="attached")
def attached_fixture(node):
    yield add_device(node)
    node.ip(None, f"link del {DEVICE}")
    wait_until(lambda: not in_service(node), 20, "the interface is forgotten")


@pytest.mark.parametrize("commands", [
    ("tc", DELETE),
    ("tc", DELETE, f"qdisc add dev {DEVICE} ingress"),
    ("tc", f"filter del dev {DEVICE} ingress"),
    ("tc", f"filter del dev {DEVICE} egress"),
    ("ip", f"link del {DEVICE}", *CREATE),
], ids=["qdisc_deleted", "qdisc_replaced", "ingress_cleared", "egress_cleared", "new_interface"])
def test_every_filter_comes_back(node, attached, commands):
    unseen(node, *commands)
    assert wait_for_all(node) == attached


def test_a_script_can_delete_the_qdisc_while_the_daemon_looks_at_its_changes(node, attached):
    """Each class makes the daemon look for its filters, which must not keep the qdisc busy."""
    script = [f"qdisc add dev {DEVICE} root handle 1: htb",
              *(f"class add dev {DEVICE} parent 1: classid 1:{n} htb rate 1mbit"
                for n in range(1, 40)), f"qdisc del dev {DEVICE} root", DELETE]
    node.ip(None, f"link set {DEVICE} up")
    for _ in range(5):
        node.run("tc", "-batch", "-", stdin="\n".join(script) + "\n")
        assert wait_for_all(node) == attached


def test_a_program_that_cannot_come_back_is_out_of_service_until_it_can(node, attached):
    unseen(node, "tc", DELETE, BLOCK)
    wait_until(lambda: not in_service(node), 20, "the metric says so", every=0.1)
    for what in "admission", "graft", "source: client", "passing":
        wait_until(lambda w=what: node.daemon.count_log(f"{w}: (?=.*cannot).* {DEVICE}"), 20,
                   f"{what} warns")
    unseen(node, "tc", DELETE)
    assert wait_for_all(node) == attached


@releases("passing")
@pytest.mark.parametrize("killed", [False, True], ids=["upgrade", "crash"])
def test_the_filters_of_a_release_get_our_programs(tmp_path, release, killed):
    site = site_with_all_programs(tmp_path)
    node, = site.nodes
    node.release = release
    with site:
        old = add_device(node)
        node.release = None
        if killed:
            node.daemon.crash()
            node.start_daemon()
        else:
            node.upgrade()
        new = wait_for_all(node)
        assert {f[:3] for f in new} == {f[:3] for f in old} and not new & old
        node.daemon.process.signal(signal.SIGTERM)
        node.daemon.wait_stopped(30)
        assert not filters(node)
