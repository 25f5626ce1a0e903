# SPDX-License-Identifier: MIT
"""
The daemon as the systemd unit runs it: without root, with four ambient capabilities, and with a
folder of the BPF file system that belongs to its user, mounted over /sys/fs/bpf. Grafts survive a
kill and an upgrade, and root can remove them with `--unload`.
"""
import os
import shutil
import signal
from pathlib import Path

import pytest

from lbtest import graft, lane as lanes, machine
from lbtest.daemon import rule, without_leases
from lbtest.process import wait_until
from lbtest.reloading import Flow, addr, config, echo, one, where  # echo is a fixture
from lbtest.shipped import AS_USER, USER, flow_on_nat, let_in, private

LISTEN, BACK = ("10.81.0.1", 6905), ("10.81.1.2", 7905)
CONFIG = {"rules": [rule("r", "%s:%d" % LISTEN, ["%s:%d" % BACK], acceleration="graft")]}
FOLDER = "layer4-lb_service"  # the same name as in systemd/layer4-lb.service


@pytest.fixture
def service(net, folder, daemon):
    """
    A daemon that runs as the service does, with its folders prepared. A host has one FOLDER, and
    tests run in parallel. So the instance's own directory stands in for the host's /sys/fs/bpf.
    """
    if not machine.mount_bpffs():
        pytest.skip("no BPF file system can be mounted here")
    d = daemon(CONFIG)
    host = d.pin_dir
    (host / FOLDER).mkdir(0o700, parents=True)
    os.chown(host / FOLDER, USER, USER)
    d.command[:0] = [*private(f"mount --bind {host / FOLDER} {machine.BPFFS}"), *AS_USER]
    d.unload_wrap = private(f"mount --bind {host} {machine.BPFFS}")
    d.pin_dir = host / FOLDER / host.name
    let_in(d, folder)
    yield d
    d.kill()
    shutil.rmtree(host, ignore_errors=True)


def capabilities(pid):
    status = Path(f"/proc/{pid}/status").read_text()
    return {line.split()[0]: line.split()[1] for line in status.splitlines() if "Cap" in line}


def test_grafts_survive_a_kill_and_an_upgrade_without_root(service):
    d = service.start()
    lanes.skip_without(lanes.GRAFT, d)
    assert d.pins(), d.log
    with graft.Site(d, LISTEN, BACK) as site:
        flow = site.graft()
        d.crash()
        flow.ping()
        d.start()
        assert d.grafted() == 1, d.log
        flow.ping()
        before = capabilities(d.pid)
        pid = d.ctl("upgrade")["pid"]
        flow.ping()
        assert capabilities(pid) == before
        flow.close()
    # Not a child of this process, so there is nothing to wait for but its end.
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not Path(f"/proc/{pid}/exe").exists(), 10, "the new daemon has ended")
    d.forget()


def test_tables_of_nat_grow_and_are_adopted_without_root(net, service, echo):
    """Only the pin of a chunk lets the next daemon open it."""
    def rules(count):
        many = [{"addr": f"10.81.1.2:{10000 + i}"} for i in range(count)]
        return without_leases(config(one("many", 1, many), *([one()] if count > 1 else [])))
    service.configure(rules(1))
    d = service.start()
    lanes.skip_without(lanes.NAT, d)
    d.configure(rules(4096))
    assert d.ctl("reload")["ok"]
    flow = Flow(net)
    d.crash()
    d.start()
    flow.exchange()
    flow.end()
    assert where(net) == 0
    assert [(f["carrier"], f["backend"]) for f in d.wait_flows(2)] == [("nat", addr())] * 2


def test_root_removes_what_the_service_has_left(service):
    d = service.start()
    lanes.skip_without(lanes.GRAFT, d)
    assert d.unload() == 3, "a running daemon keeps its pins"
    assert d.pins()
    d.crash()
    assert d.unload() == 0
    assert not d.pins()


def test_root_unloads_its_own_daemon_on_a_host_that_has_the_service(daemon):
    if not machine.mount_bpffs():
        pytest.skip("no BPF file system can be mounted here")
    d = daemon(CONFIG)
    host = d.pin_dir
    (host / FOLDER).mkdir(0o700, parents=True)
    try:
        os.chown(host / FOLDER, USER, USER)
        d.unload_wrap = private(f"mount --bind {host} {machine.BPFFS}")
        d.command[:0] = d.unload_wrap
        d.pin_dir = host / host.name
        lanes.skip_without(lanes.GRAFT, d.start())
        assert d.pins(), d.log
        d.crash()
        assert d.unload() == 0
        assert not d.pins()
        assert d.unload() == 0, "there is nothing left to remove"
    finally:
        d.kill()
        shutil.rmtree(host, ignore_errors=True)


def test_nat_serves_without_root_and_its_flows_survive_a_kill(net, service, echo):
    service.configure(config(one()))
    d = service.start()
    lanes.skip_without(lanes.NAT, d)
    flows = [flow_on_nat(net, d)]
    d.crash()
    flows[0].exchange()
    d.start()
    flows.append(flow_on_nat(net, d))
    for flow in flows:
        flow.exchange()
        flow.end()
    wait_until(lambda: sum(f["carrier"] == "nat" for f in d.flows()) == 2, 5, "both are logged")
    d.stop()
