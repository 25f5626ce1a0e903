# SPDX-License-Identifier: MIT
"""A node of this version and one of a release pass packets to each other, and inherit flows."""
from lbtest.process import run, wait_until
from lbtest.site import Site
from lbtest.versions import releases


def pinned_maps(site):
    """The id of each pinned map of passing."""
    return {pin: run("bpftool", "map", "show", "pinned", pin).stdout.split(":")[0]
            for node in site.nodes for pin in node.daemon.pin_dir.rglob("lb_pass_*")}


def assert_passed_both_ways(site, flows):
    for node in site.nodes:
        site.route(node)
        site.assert_talk(flows)


@releases("passing")
def test_packets_are_passed_while_two_nodes_swap_their_versions(folder, release):
    site = Site(folder, count=2, kinds=("graft", "udp", "relay"), families=(4, 6), heirs=False)
    one, two = site.nodes
    one.release = release
    with site:
        at = {node: site.open(at=node) for node in site.nodes}
        flows, maps = at[one] + at[two], pinned_maps(site)
        assert_passed_both_ways(site, flows)

        one.release, two.release = None, release
        for node in site.nodes:
            node.upgrade()
            assert_passed_both_ways(site, flows)
        lines = site.finish([f for f in flows if f.kind == "relay"])
        flows = [f for f in flows if f not in lines]

        one.release, two.release = release, None
        for node in site.nodes:
            node.daemon.crash()
            node.start_daemon()
            assert_passed_both_ways(site, flows)
        assert maps and pinned_maps(site) == maps
        lines.update(site.finish(flows))
        assert all(f in at[line["node"]] for f, line in lines.items())


def wait_copies(node, **want):
    def copies():
        return node.daemon.ctl("cluster")["copies"]
    wait_until(lambda: want.items() <= copies().items(), 30,
               lambda: f"{node} reports {want}: {copies()}", every=0.1)


def wait_sticky(node, count):
    wait_until(lambda: len(node.daemon.ctl("sticky")["clients"]) == count, 30,
               f"{node} has {count} sticky clients", every=0.1)


@releases("copies")
def test_each_version_inherits_from_the_other_and_gives_the_flows_back(folder, release):
    site = Site(folder, count=2, kinds=("nat", "graft", "udp", "relay"), families=(4, 6))
    site.nodes[0].release = release
    for node in site.nodes:
        node.config["rules"][-1]["sticky"] = {"ttl_ms": "1h"}
    with site:
        for owner, heir in site.nodes, reversed(site.nodes):
            site.route(owner)
            flows, sessions = site.open(kinds=site.kinds[:-1]), site.open(kinds=["relay"])
            wait_copies(heir, kept=len(flows), kept_sockets=len(sessions), malformed=0)
            wait_sticky(heir, 1)

            site.die(owner)
            site.move_source(owner, heir)
            site.wait_owner(flows, heir)
            site.route(heir)
            site.assert_talk(flows)
            site.assert_reset(sessions)

            site.reboot(owner)
            wait_sticky(owner, 1)
            site.move_source(owner, owner)
            site.wait_owner(flows, owner)
            site.assert_talk(flows)
            site.finish(flows)
            wait_copies(heir, kept=0, lost=0, refused=0, malformed=0)
            wait_copies(owner, kept=0, flows=0)
