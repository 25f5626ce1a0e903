# SPDX-License-Identifier: MIT
"""A daemon that can make no pins, and one that cannot adopt what a killed daemon has left."""
import re
import signal

import pytest

from lbtest import lane as lanes, machine
from lbtest.daemon import PROGRAM
from lbtest.net import LB
from lbtest.process import run
from lbtest.reloading import Flow, config, echo, one, wait_carried, where  # echo is a fixture
from lbtest.shipped import AS_USER, NO_RIGHTS, USER, flow_on_nat, let_in, private

CURE = r"run `layer4-lb --unload --instance \w+` as root"
# Each prepares /sys/fs/bpf in a mount namespace. $dir is the directory of the instance.
MOUNT = "mount -t bpf -o mode=%s bpf /sys/fs/bpf"
READ_ONLY = "mount -o remount,bind,ro /sys/fs/bpf"
NO_PINS = {
    "closed": MOUNT % 700,
    "not writable": MOUNT % 755,
    "directory of root": MOUNT % 1777 + " && mkdir -m 700 $dir",
    "open directory of root": MOUNT % 1777 + " && mkdir -m 755 $dir",
    "read-only": MOUNT % 1777 + f" && {READ_ONLY}",
    "read-only directory": MOUNT % 1777 + f" && install -d -m 700 -o {USER} $dir && {READ_ONLY}",
    "no file system": "mount -t tmpfs -o mode=555 none /sys/fs/bpf",
}


@pytest.fixture(autouse=True)
def bpffs():
    if not machine.mount_bpffs():
        pytest.skip("no BPF file system can be mounted here")


def wrapped(d, *wrap):
    d.command = [*wrap, *d.command[d.command.index(PROGRAM):]]
    return d


@pytest.mark.parametrize("how", NO_PINS)
def test_all_paths_work_without_pins(net, folder, daemon, echo, how):
    paths = (lanes.SOCKMAP, lanes.GRAFT, lanes.NAT)
    d = daemon(config(*(one(p, n, (n,), acceleration=p) for n, p in enumerate(paths))))
    let_in(d, folder)
    with wrapped(d, *private(f"dir={d.pin_dir} && {NO_PINS[how]}"), *AS_USER):
        for n, path in enumerate(paths[:2]):
            lanes.skip_without(path, d)
            flow = Flow(net, n)
            flow.exchange()
            wait_carried(d, path, 1)
            flow.end()
        flow_on_nat(net, d, 2).end()
        assert d.count_log("no pins .* will not survive a crash") == 1, d.log
        assert not d.count_log("--unload"), d.log


@pytest.mark.parametrize("mounts, word", [
    (MOUNT % 1777, "yes"), (MOUNT % 755 + f" && install -d -m 700 -o {USER} $dir", "yes"),
    *((NO_PINS[how], "no") for how in ("closed", "not writable", "read-only", "no file system"))])
def test_the_selftest_says_whether_this_user_can_make_pins(net, mounts, word):
    prefix = private(f"dir=/sys/fs/bpf/layer4-lb && {mounts}")
    said = run(*net.inside(LB), *prefix, *AS_USER, PROGRAM, "--selftest", check=False).stdout
    assert re.search(rf"^  pins +{word} ", said, re.M), said


def test_tables_on_a_read_only_mount_are_adopted(net, daemon, echo):
    d = daemon(config(one(acceleration="graft"))).start()
    lanes.skip_without(lanes.GRAFT, d)
    flow = Flow(net)
    flow.exchange()
    wait_carried(d, "graft", 1)
    d.crash()
    wrapped(d, *private(READ_ONLY)).start()
    assert d.grafted() == 1 and d.count_log("no pins .*read-only"), d.log
    flow.exchange()
    flow.end()


@pytest.fixture
def killed(net, daemon, echo):
    """A killed daemon of root whose backend was number 0, and its flow. The file now has 1."""
    d = daemon(config(one(acceleration="nat"))).start()
    lanes.skip_without(lanes.NAT, d)
    flow = flow_on_nat(net, d)
    d.crash()
    d.configure(config(one(back=(1,), acceleration="nat")))
    yield d, flow
    flow.socket.close()


def test_a_daemon_without_rights_gets_the_clients_after_a_killed_one(net, killed):
    d, flow = killed
    wrapped(d, *NO_RIGHTS).start()
    assert d.refusal("graft") == "no_cap" and not d.count_log("--unload"), d.log
    assert {where(net) for _ in range(10)} == {1}
    flow.exchange()


@pytest.mark.parametrize("hide", ["true", "mount -t bpf -o mode=700 bpf /sys/fs/bpf"],
                         ids=["directory", "file system"])
def test_a_daemon_that_cannot_open_the_pins_names_the_cure(net, folder, killed, hide):
    d, flow = killed
    let_in(d, folder)
    wrapped(d, *private(hide), *AS_USER).start()
    assert d.refusal("graft") == "pins" and d.count_log(CURE) == 1, d.log
    assert d.unload() == 3, "the daemon runs"
    flow.exchange()
    d.process.signal(signal.SIGTERM)
    d.wait_stopped()
    flow.exchange()
    assert d.unload() == 0
    assert {p.stat().st_uid for p in (d.admin_socket.parent, *d.admin_socket.parent.iterdir())} == {
        USER}
    let_in(d, folder)
    with d:
        assert d.refusal("graft") is None and not d.count_log("--unload"), d.log
        assert {where(net) for _ in range(10)} == {1}


def test_another_instance_that_runs_is_no_leftover(net, folder, daemon, echo):
    with daemon(config(one(acceleration="graft"))) as other:
        lanes.skip_without(lanes.GRAFT, other)
        d = daemon(config(one(listen=1, acceleration="graft")),
                   wrap=[*private(NO_PINS["closed"]), *AS_USER])
        let_in(d, folder)
        with d:
            assert d.refusal("graft") is None and not d.count_log("--unload"), d.log
