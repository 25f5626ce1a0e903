# SPDX-License-Identifier: MIT
"""
Attaching and detaching XDP resets some cards. So the hook is attached only where it is needed,
once, and beside the programs of others.
"""
import contextlib
import os
import shutil
import signal
import socket

import pytest

from lbtest import clients, machine, xdp as xdps, xdp_programs as programs
from lbtest.daemon import PROGRAM, Daemon, rule
from lbtest.net import BACKEND, CLIENT, LB, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.shipped import AS_USER, USER, let_in, private
from lbtest.takeover import successor, upgraded, wait_ended
from lbtest.versions import releases, with_version

STRANGER = "10.81.0.77"
DENY = {"deny_list": [STRANGER]}
NO_SYS_ADMIN = ["setpriv", "--bounding-set=-sys_admin"]
long = pytest.mark.long


def guarded(xdp, admission="native", **options):
    """A Site that refuses STRANGER, and has that address."""
    site = xdp(keys=DENY, top={"admission": admission}, **options)
    site.net.ip(CLIENT, f"addr add {STRANGER}/24 dev eth0")
    return site


def with_dispatcher(site):
    if not programs.has_dispatcher(site.daemon):
        pytest.skip("this libxdp cannot attach the hook on this kernel, or this is a container")
    return site


def as_service(site):
    """Gives the daemon the user, the rights and the folder of pins that the unit gives it."""
    d = site.daemon
    d.pin_dir.mkdir(0o700)
    os.chown(d.pin_dir, USER, USER)
    d.unload_wrap = [*private(f"mount --bind {d.pin_dir} {machine.BPFFS}"), *AS_USER]
    d.command[:0] = d.unload_wrap
    let_in(d, site.folder)


def assert_refuses(site, d=None, hook="xdp"):
    d = d or site.daemon
    before = d.metric("l4lb_refusals_total", hook=hook)

    def refused():
        assert clients.attempt(site.net, site.listen, STRANGER, 0.1) == "silence"
        return d.metric("l4lb_refusals_total", hook=hook) > before
    wait_until(refused, 5, f"a SYN is refused at {hook}")


def assert_serves_at_xdp(site):
    with site.talk() as talk:
        site.assert_at_xdp(talk)
    assert_refuses(site)


def wait_interface(site, hook, why="", name="lb0"):
    def reached():
        found = xdps.interface(site.daemon, name)
        return found and found["hook"] == hook and why in found["why"]
    wait_until(reached, 10, lambda: f"{name} has {hook}, as {why}: {xdps.status(site.daemon)}")


def wait_admission(d, hook):
    wait_until(lambda: d.metric("l4lb_admission_in_service", interface="lb0", hook=hook), 10,
               f"admission is at {hook}")


def stop(d):
    """A clean stop, without `--unload`."""
    d.process.signal(signal.SIGTERM)
    d.wait_stopped()


def ingress_filters(site):
    return run(*site.net.inside(LB), "tc", "filter", "show", "dev", "lb0", "ingress").stdout


def assert_unloads(site):
    assert site.daemon.unload() == 0
    assert not any(programs.attached(site.net, name) for name in site.net.peers)


@pytest.mark.parametrize("user", ["root", "service"])
def test_reloads_restarts_and_upgrades_detach_nothing(xdp, user):
    site = guarded(xdp)
    if user == "service":
        as_service(site)
    by_libxdp = user == "root" and programs.has_dispatcher(site.daemon)
    d = site.start().daemon
    assert programs.chain(site.net) == (["xdp_hook"] if by_libxdp else [])
    with programs.untouched(site.net):
        with site.talk() as talk:
            site.reload(hook="tc")
            site.assert_at_tc(talk)
            assert_refuses(site)
            site.reload(hook="xdp")
            site.warm(talk)
            d.crash()
            talk.exchange(20000)
            d.start()
            site.warm(talk)
            assert_refuses(site)
            site.end(talk)
        stop(d)
        assert clients.attempt(site.net, site.listen, STRANGER) == "refused", "the hook is idle"
        d.start()
        with upgraded(d):
            assert_serves_at_xdp(site)
    assert_unloads(site)
    assert not list(d.pin_dir.glob("**/xdp"))


@pytest.mark.parametrize("admission, keys", [
    ("auto", DENY), pytest.param("native", {}, marks=long), pytest.param("tc", DENY, marks=long)])
def test_a_start_that_needs_no_xdp_removes_the_hook(xdp, admission, keys):
    site = guarded(xdp).start()
    site.daemon.crash()
    site.config["admission"] = admission
    site.config["graft"]["hook"] = "tc"
    del site.config["rules"][0]["deny_list"]
    site.config["rules"][0].update(keys)
    site.daemon.configure(site.config)
    site.start()
    assert not any(programs.attached(site.net, name) for name in ("lo", "lb0", "lb1"))
    assert not (site.daemon.pin_dir / "xdp").exists()


def test_a_start_removes_the_hook_from_interfaces_that_are_no_longer_listed(xdp):
    site = xdp(wrap=NO_SYS_ADMIN).start()
    stop(site.daemon)
    site.daemon.configure({**site.config, "interfaces": ["lb0"]})
    with programs.untouched(site.net, ["lb0"]):
        site.start()
    assert not programs.attached(site.net, "lb1")


def test_a_start_keeps_the_hook_where_it_is_of_no_use_just_now(xdp):
    site = xdp().start()
    stop(site.daemon)
    site.net.offload(CLIENT, "eth0", "gro off")
    site.net.ip(LB, "link set lb1 down")
    with programs.untouched(site.net):
        site.start()


def test_auto_neither_attaches_the_hook_to_a_card_nor_removes_it(xdp):
    """A tap has native XDP, and loses no offload by it."""
    def start(admission):
        site.daemon.configure({**site.config, "admission": admission})
        site.daemon.start()
        stop(site.daemon)
        return programs.attached(site.net, "card")
    site = guarded(xdp)
    site.config["graft"]["hook"] = "tc"
    site.net.ip(LB, "tuntap add card mode tap")
    site.net.address(LB, "card", 9, 1)
    assert not start("auto")
    hook = start("native")
    assert hook and start("auto") == hook
    assert_unloads(site)


def test_generic_xdp_is_only_for_admission_that_asks_for_it(xdp):
    site = guarded(xdp, "generic").start()
    assert programs.attached(site.net)["mode"] == "generic"
    assert_refuses(site)
    wait_interface(site, "tc", "generic XDP")
    with site.talk(warmed=False) as talk:
        site.assert_at_tc(talk)
        site.end(talk)
    stop(site.daemon)
    site.daemon.configure({**site.config, "admission": "native"})
    site.start()
    assert programs.attached(site.net)["mode"] == "native"
    assert not programs.attached(site.net, "lo"), "loopback has only generic XDP"
    assert_serves_at_xdp(site)


def test_the_service_attaches_after_a_reload_and_at_a_new_interface(xdp):
    site = xdp(graft={"hook": "tc"})
    as_service(site)
    site.start()
    assert not programs.attached(site.net)
    site.reload(hook="xdp")
    with site.talk() as talk:
        site.assert_at_xdp(talk)
        site.end(talk)
    site.net.wire(LB, "lb9", CLIENT, "eth9")
    site.net.suit_xdp(CLIENT, "eth9")
    site.net.address(LB, "lb9", 9, 1)
    site.net.address(CLIENT, "eth9", 9, 2)
    wait_interface(site, "xdp", name="lb9")
    stop(site.daemon)
    assert_unloads(site)
    assert not programs.attached(site.net, "lb9")


def test_the_service_unloads_admission_at_tc(xdp):
    site = guarded(xdp, "tc")
    as_service(site)
    d = site.start().daemon
    wait_admission(d, "tc")
    d.crash()
    assert "tc_admit" in ingress_filters(site)
    assert_unloads(site)
    assert "tc_admit" not in ingress_filters(site)


def test_a_firewall_sees_packets_before_they_are_forwarded(xdp):
    site = with_dispatcher(xdp()).start()
    with site.talk() as talk:
        with programs.firewall(site.daemon, drops=True):
            assert programs.chain(site.net) == ["xdpfilt_dny_tcp", "xdp_hook"]
            with xdps.forwards_nothing(site.daemon, [("lb0", "lb1")]):
                assert talk.client.send(b"x") == 1
                talk.server.settimeout(0.5)
                with pytest.raises(TimeoutError):
                    talk.server.recv(1)
        with xdps.forwards(site.daemon, 1, [("lb0", "lb1")]):
            talk.server.settimeout(20)
            assert talk.server.recv(1) == b"x"


def test_a_later_program_decides_about_what_the_hook_passes(xdp):
    site = with_dispatcher(guarded(xdp)).start()
    with site.talk() as talk, programs.firewall(site.daemon, drops=True, priority=2000):
        assert programs.chain(site.net) == ["xdp_hook", "xdpfilt_dny_tcp"]
        site.warm(talk)
        assert_refuses(site)
        assert clients.attempt(site.net, (LB_ADDR[4], 9)) == "silence"
    assert clients.attempt(site.net, (LB_ADDR[4], 9)) == "refused"


def test_the_hook_joins_and_leaves_a_program_that_was_there_first(xdp):
    site = with_dispatcher(guarded(xdp))
    with programs.firewall(site.daemon, drops=False):
        d = site.start().daemon
        assert programs.chain(site.net) == ["xdpfilt_alw_tcp", "xdp_hook"]
        with programs.untouched(site.net), upgraded(d):
            assert_serves_at_xdp(site)
        assert d.unload() == 0
        assert programs.chain(site.net) == ["xdpfilt_alw_tcp"]


def test_without_sys_admin_the_hook_waits_until_the_interface_is_free(xdp):
    site = guarded(xdp, wrap=NO_SYS_ADMIN)
    with programs.firewall(site.daemon, drops=False), programs.untouched(site.net, ["lb0"]):
        site.start()
        wait_interface(site, "tc", "another XDP program is attached (`--unload` as root removes")
        wait_admission(site.daemon, "tc")
    wait_admission(site.daemon, "xdp_native")
    assert_serves_at_xdp(site)


@pytest.mark.parametrize("wrap", [[], pytest.param(NO_SYS_ADMIN, marks=long)],
                         ids=["root", "no_sys_admin"])
def test_a_hook_that_was_removed_stays_away_until_a_reload(xdp, wrap):
    site = guarded(xdp, wrap=wrap).start()
    with site.talk() as talk:
        programs.remove(site.daemon)
        wait_interface(site, "tc", "removed")
        wait_admission(site.daemon, "tc")
        site.assert_at_tc(talk, pairs=[("lb0", "lb1")])
        assert clients.attempt(site.net, site.listen, STRANGER) == "silence"
        assert not programs.attached(site.net)
        site.reload()
        site.warm(talk)
        wait_admission(site.daemon, "xdp_native")
        assert_refuses(site)
        site.end(talk)


def test_two_instances_share_an_interface_or_the_second_takes_tc(xdp):
    site = guarded(xdp)
    both = programs.has_dispatcher(site.daemon)
    site.start()
    listen = LB_ADDR[4], site.listen[1] + 1
    other = Daemon(site.net, site.folder, {"admission": "native", "rules": [
        rule("r", "%s:%d" % listen, ["%s:%d" % site.backend], acceleration="relay", **DENY)]})
    with other:
        other.held = {}  # libxdp 1.3 keeps the first hook open, and that one stays
        assert programs.chain(site.net) == (["xdp_hook"] * 2 if both else [])
        assert clients.attempt(site.net, listen, STRANGER) == "silence"
        assert other.metric("l4lb_refusals_total", hook="xdp" if both else "tc") >= 1
        assert_serves_at_xdp(site)
    assert programs.chain(site.net) == (["xdp_hook"] if both else [])
    assert_serves_at_xdp(site)


@pytest.mark.parametrize("mounts", [
    "mount -t tmpfs -o ro none /sys/fs/bpf",
    pytest.param("mount -t bpf bpf /sys/fs/bpf", marks=long)], ids=["none", "private"])
def test_without_lasting_pins_the_hook_ends_with_the_daemon(xdp, mounts):
    wrap = [*private(mounts), *(NO_SYS_ADMIN if "tmpfs" in mounts else [])]
    site = guarded(xdp, wrap=wrap).start()
    assert_serves_at_xdp(site)
    site.daemon.crash()
    wait_until(lambda: not any(programs.attached(site.net, n) for n in site.net.peers), 10,
               "the hook is gone")
    site.start()
    assert_serves_at_xdp(site)


def test_a_hook_whose_table_is_lost_is_replaced(xdp):
    """A hook of another version has another table too."""
    site = with_dispatcher(guarded(xdp)).start()
    stop(site.daemon)
    shutil.rmtree(site.daemon.pin_dir)
    site.start()
    assert programs.chain(site.net) == ["xdp_hook"]
    assert_serves_at_xdp(site)
    stop(site.daemon)
    shutil.rmtree(site.daemon.pin_dir)
    assert_unloads(site)


def test_an_mtu_that_is_too_large_is_named(xdp):
    site = guarded(xdp)

    def set_mtu(mtu):
        site.net.ip(LB, f"link set lb0 mtu {mtu}")
        site.net.ip(CLIENT, f"link set eth0 mtu {mtu}")
    set_mtu(9000)
    site.start()
    wait_interface(site, "tc", "MTU of 9000")
    assert site.daemon.count_log("admission: lb0: tc, as .*MTU of 9000") == 1
    set_mtu(1500)
    wait_admission(site.daemon, "xdp_native")
    assert_serves_at_xdp(site)


def test_after_a_failed_upgrade_the_old_programs_run_again(xdp):
    site = guarded(xdp).start()
    busy = LB_ADDR[4], site.listen[1] + 1
    more = rule("more", "%s:%d" % busy, ["%s:%d" % site.backend])
    with site.net.call(LB, socket.create_server, busy), programs.untouched(site.net):
        site.daemon.configure({**site.config, "rules": [*site.config["rules"], more]})
        assert site.daemon.lbctl("upgrade").returncode == 1
        assert_serves_at_xdp(site)


@releases(without="xdp")
def test_upgrade_from_and_downgrade_to_a_version_without_the_hook(xdp, release):
    site = guarded(xdp, path="graft")
    plain = {**site.config, "graft": {"max_flows": 4096}}
    old = with_version(site.daemon, release)
    old.configure(plain)
    site.start()
    assert programs.attached(site.net)
    with contextlib.ExitStack() as stack:
        def follow(config, program):
            before, site.daemon = site.daemon, with_version(successor(site.daemon, config), program)
            site.daemon.command[:0] = NO_SYS_ADMIN  # as after `lbctl upgrade`
            stack.callback(site.daemon.kill)
            site.daemon.start()
            wait_ended(before)
        follow({**plain, "graft": {**plain["graft"], **xdps.HOOK}}, PROGRAM)
        wait_admission(site.daemon, "xdp_native")
        assert_serves_at_xdp(site)
        with programs.untouched(site.net):
            follow(plain, release)
            assert clients.attempt(site.net, site.listen, STRANGER) == "silence"
            with site.talk(warmed=False) as talk:
                site.end(talk)
            stop(site.daemon)
        assert_unloads(site)


def wait_gone(site, name):
    wait_until(lambda: not xdps.interface(site.daemon, name), 10, f"{name} is not listed")


@pytest.mark.parametrize("offset", [0, 100], ids=["old_index", "new_index"])
def test_a_recreated_interface_keeps_its_flows_and_gets_the_hook(xdp, offset):
    site = xdp().start()
    net, index = site.net, programs.link(site.net, "lb1")["ifindex"] + offset
    with site.talk() as talk:
        net.ip(LB, "link del lb1")
        wait_gone(site, "lb1")
        net.ip(LB, f"link add lb1 index {index} type veth peer eth0 netns {net.names[BACKEND]}")
        wait_until(lambda: site.daemon.count_log("graft: attached to lb1"), 10,
                   "the program is back before the address, so the host resets no flow")
        net.suit_xdp(BACKEND, "eth0")
        net.address(BACKEND, "eth0", 1, 2)
        net.address(LB, "lb1", 1, 1)
        site.warm(talk)
        site.end(talk)


@pytest.mark.parametrize("hook,admission", [("xdp", "tc"), ("tc", "native")])
def test_an_interface_that_leaves_the_namespace_loses_our_link(xdp, hook, admission):
    site = guarded(xdp, admission, graft={"hook": hook}, wrap=NO_SYS_ADMIN).start()
    net = site.net
    assert programs.attached(net)["name"] == "xdp_hook"
    net.add_host("pod")
    net.ip(LB, f"link set lb0 netns {net.names['pod']}")
    wait_until(lambda: "xdp" not in net.ip("pod", "link show lb0").stdout, 10, "lb0 is free")
    net.ip("pod", f"link set lb0 netns {net.names[LB]}")
    net.address(LB, "lb0", 0, 1)
    wait_until(lambda: programs.attached(net), 10, "the hook is back")
    if hook == "xdp":
        with site.talk() as talk:
            site.assert_at_xdp(talk)
    else:
        assert_refuses(site)
