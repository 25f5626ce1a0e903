# SPDX-License-Identifier: MIT
"""
--share-listeners: the next daemon starts, becomes ready, and then the one before ends. No client is
refused. With common pins the flows move; without, they end by themselves.
"""
import contextlib
import http.client
import json
import os
import shutil
import signal
import threading

import pytest

from lbtest import backends, dns, machine, takeover, tls
from lbtest.clients import hammer, says_y
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from lbtest.pod import Pod, configuration, manifest
from lbtest.process import PATIENCE, run, wait_until
from lbtest.talk import Talk

PORT, TALK_PORT = 8080, 8081
BACK, TALK_BACK = 7960, 7961
RATE = 100
USER = 65532


@pytest.fixture(scope="module")
def net(ready_to_test):
    """A separate network: the pods use the ports and names of the manifests."""
    own = Net("pods")
    yield own
    own.close()


@pytest.fixture
def pods(net, folder):
    """pods(acceleration) prepares the ConfigMap and returns a function that starts a pod."""
    made = []

    def prepare(acceleration, backend=BACKEND_ADDR[4]):
        config = configuration(shutdown_delay_ms=300)
        for path in (folder, *folder.parents):
            if str(path).startswith("/tmp/"):
                path.chmod(path.stat().st_mode | 0o755)
        etc = folder / "etc"
        (etc / "layer4-lb").mkdir(parents=True)
        for f in ("ssl", "nsswitch.conf", "passwd", "group"):
            run("cp", "-a", f"/etc/{f}", etc)
        rule = {**config["rules"][0], "acceleration": acceleration,
                "timeouts": {"drain_ms": 10000}}
        rule["resolve"]["interval_ms"] = 3600000
        config["rules"] = [{**rule, "backends": [f"{backend}:{BACK}"]},
                           {**rule, "name": "talk", "listen": f"0.0.0.0:{TALK_PORT}",
                            "backends": [f"{BACKEND_ADDR[4]}:{TALK_BACK}"]}]
        (etc / "layer4-lb/lb.yaml").write_text(json.dumps(config))

        def start(pins=""):
            made.append(Pod(net, folder, etc, pins))
            return made[-1]
        return start
    yield prepare
    for pod in made:
        pod.kill()


class Load(threading.Thread):
    """Clients that connect at a constant rate until finish()."""

    def __init__(self, net):
        super().__init__(daemon=True)
        self.net, self.over = net, threading.Event()
        self.answered = self.asked = 0
        self.start()

    def run(self):
        while not self.over.is_set():
            answered, _ = hammer(self.net, (LB_ADDR[4], PORT), RATE, 1, patience=5 * PATIENCE)
            self.answered += sum(answered.values())
            self.asked += RATE

    def finish(self):
        self.over.set()
        self.join()
        assert self.answered == self.asked, f"{self.asked - self.answered} of {self.asked} failed"


@pytest.mark.parametrize("acceleration", ["relay", "auto"])
def test_a_rolling_update_refuses_nobody(net, pods, acceleration):
    assert run(*net.inside(LB), "sysctl", "-n", "net.ipv4.tcp_migrate_req").stdout == "0\n"
    start = pods(acceleration)
    pod = start()
    pod.wait_ready()
    with contextlib.closing(backends.Backend(net, BACK, says_y)):
        load = Load(net)
        for _ in range(3):
            with Talk(net, (LB_ADDR[4], TALK_PORT), (BACKEND_ADDR[4], TALK_BACK)) as talk:
                talk.exchange(100000)
                following = start()
                following.wait_ready()
                ending = threading.Timer(1, talk.finish)
                ending.start()
                assert pod.end() == 0, pod.log
                ending.join()
            pod = following
        load.finish()
    assert pod.end() == 0, pod.log


def test_both_pods_of_an_update_use_nat(net, pods):
    start = pods("auto")
    with contextlib.closing(backends.Backend(net, BACK, says_y)):
        first = start()
        first.wait_ready()
        if "graft is in service" not in first.log:
            pytest.skip("graft is not in service")
        load = Load(net)
        try:
            first.wait_carried("nat")
            second = start()
            second.wait_ready()
            assert first.end() == 0, first.log
            second.wait_carried("nat")
        finally:
            load.finish()
    assert second.end() == 0, second.log


def test_handshakes_under_way_go_to_the_next_pod(net, pods):
    """
    The last packet of the clients' handshakes is lost until the pod has ended. Half of the clients
    belong to its listeners.
    """
    start = pods("relay")
    pod = start()
    pod.wait_ready()
    following = start()
    following.wait_ready()
    lost = f"tcp dport {PORT} tcp flags & (syn | ack) == ack drop"
    with contextlib.closing(backends.Backend(net, BACK, says_y)), contextlib.ExitStack() as opened:
        with net.nft(CLIENT, f"chain c {{ type filter hook output priority 0; {lost}; }}"):
            clients = [opened.enter_context(net.connect(LB_ADDR[4], PORT)) for _ in range(32)]
            assert pod.end() == 0, pod.log
        for c in clients:
            c.sendall(b"?")
            c.settimeout(10 * PATIENCE)
            assert c.recv(1) == b"y"


def metrics_status(net):
    def fetch():
        connection = http.client.HTTPConnection("127.0.0.1", 9091, timeout=5)
        connection.request("GET", "/readyz")
        return connection.getresponse().status
    try:
        return net.call(LB, fetch)
    except OSError:
        return None


def test_pods_on_one_node_do_not_disturb_each_other(net, pods):
    """Each has its half of the ports of grafts. The metrics address goes from one to the next."""
    def port_towards_backend():
        with Talk(net, (LB_ADDR[4], TALK_PORT), (BACKEND_ADDR[4], TALK_BACK)) as talk:
            talk.exchange(1000)
            port = talk.server.getpeername()[1]
            talk.finish()
            return port

    start = pods("graft")
    first = start()
    first.wait_ready()
    if "graft is in service" not in first.log:
        pytest.skip("graft is not in service")
    assert 10240 <= port_towards_backend() < 20120
    second = start()
    second.wait_ready()
    third = start()
    wait_until(lambda: "this one starts when one of them has ended" in third.log, 10, "it waits")
    assert not third.probe("startupProbe") and metrics_status(net) == 200
    assert first.end() == 0, first.log
    third.wait_ready()
    assert second.end() == 0, second.log
    wait_until(lambda: metrics_status(net) == 200, 10, "the last pod serves its metrics")
    assert 10240 <= port_towards_backend() < 20120
    assert all("graft is in service" in pod.log for pod in (second, third))


@pytest.fixture
def pins():
    """A folder for pins, which pods have in common."""
    path = machine.BPFFS / f"pods{os.getpid()}"
    path.mkdir(0o700)
    os.chown(path, USER, USER)
    yield path
    shutil.rmtree(path)


def ready(pod):
    pod.wait_ready()
    return pod


def talking(net):
    return Talk(net, (LB_ADDR[4], TALK_PORT), (BACKEND_ADDR[4], TALK_BACK))


def wait_grafted(pod, talk):
    def grafted():
        talk.exchange(1000)
        found = json.loads(pod.execute(["/usr/bin/lbctl", "--json", "status"]).stdout)
        return found["carriers"]["graft"]["grafted"]
    wait_until(grafted, 10, "the flow is grafted", every=0.1)


@pytest.mark.parametrize("acceleration", ["relay", "sockmap", "auto"])
def test_with_common_pins_flows_move_to_the_next_pod(net, pins, pods, acceleration):
    start = pods(acceleration)
    pod = ready(start(pins))
    with contextlib.closing(backends.Backend(net, BACK, says_y)), talking(net) as talk:
        load = Load(net)
        try:
            for _ in range(2):
                talk.exchange(100000)
                following = ready(start(pins))
                assert pod.probe("livenessProbe") and pod.probe("readinessProbe")
                assert pod.end() == 0, pod.log
                assert metrics_status(net) == 200
                pod = following
        finally:
            load.finish()
        talk.exchange(100000)
        talk.finish()
    assert pod.end() == 0, pod.log
    assert not list(pins.iterdir())


@pytest.mark.parametrize("end", [Pod.kill, Pod.end])
def test_a_pod_serves_again_when_its_successor_ends(net, pins, pods, end):
    start = pods("graft")
    pod = ready(start(pins))
    with talking(net) as talk:
        wait_grafted(pod, talk)
        end(ready(start(pins)))
        wait_until(lambda: pod.log.count(" ready: ") == 2, 60, lambda: pod.log)
        wait_grafted(pod, talk)
        talk.finish()
    with talking(net) as talk:
        talk.finish()
    assert pod.end() == 0, pod.log


def test_a_pod_that_is_told_to_stop_during_its_start_does_not_take_over(pins, pods):
    start = pods("relay")
    pod = ready(start(pins))
    os.kill(pod.pid, signal.SIGSTOP)
    following = start(pins)
    wait_until(lambda: os.path.exists(f"/proc/{following.pid}/root/run/layer4-lb/lock"), 30,
               "it has begun its start")
    os.kill(following.pid, signal.SIGTERM)
    os.kill(pod.pid, signal.SIGCONT)
    assert following.process.wait(30) == 3, following.log
    assert pod.end() == 0 and "has taken over" not in pod.log, pod.log


def test_with_common_pins_waiting_clients_move_to_the_next_pod(net, folder, pins, pods):
    def queued(pod):
        found = json.loads(pod.execute(["/usr/bin/lbctl", "--json", "status"]).stdout)
        return sum(r["queued"] for r in found["rules"])
    start = pods("relay")
    path = folder / "etc/layer4-lb/lb.yaml"
    config = json.loads(path.read_text())
    config["rules"][0].update(max_connections=1, queue={"max": 10, "timeout_ms": 60000})
    path.write_text(json.dumps(config))
    pod = ready(start(pins))
    with contextlib.closing(backends.Backend(net, BACK, tls.echo)), contextlib.ExitStack() as kept:
        clients = []
        for _ in range(4):
            clients.append(kept.enter_context(net.connect(LB_ADDR[4], PORT)))
            clients[-1].sendall(b"?")
            if len(clients) == 1:
                assert clients[0].recv(1) == b"?"
            wait_until(lambda: queued(pod) == len(clients) - 1, 10, "all but the first wait")
        following = ready(start(pins))
        assert pod.end() == 0, pod.log
        assert queued(following) == 3
        for served, waiting in zip(clients, clients[1:]):
            served.close()
            assert waiting.recv(1) == b"?"
    assert following.end() == 0, following.log


def test_flows_with_the_second_half_of_the_ports_outlive_a_crash(net, pins, pods):
    start = pods("graft")
    without_pins = ready(start())
    pod = ready(start(pins))
    assert without_pins.end() == 0, without_pins.log
    with talking(net) as talk:
        wait_grafted(pod, talk)
        assert talk.server.getpeername()[1] >= 20120
        pod.kill()
        pod = ready(start(pins))
        wait_grafted(pod, talk)
        talk.finish()
    assert pod.end() == 0, pod.log


@pytest.mark.parametrize("fault", ["failing", "unknown"])
def test_a_pod_takes_over_only_when_its_own_dns_works(net, folder, pins, pods, fault):
    start = pods("relay", "web.test")
    (folder / "etc/resolv.conf").write_text(f"nameserver {dns.SERVER}\n")
    # With this TTL, the first pod does not notice the fault.
    with contextlib.closing(dns.Zone(net, {"web.test": [("A", 3600, BACKEND_ADDR[4])]})) as zone:
        pod = ready(start(pins))
        find, zone.answer = zone.answer, dns.BAD[fault]
        following = start(pins)
        wait_until(lambda: "waits for an answer" in following.log, 20, lambda: following.log)
        assert not following.probe("startupProbe") and "has taken over" not in pod.log
        zone.answer = find
        following.wait_ready()
        assert [pod.end(), following.end()] == [0, 0]
    assert "has taken over" in pod.log


def test_a_pod_without_dns_takes_over_from_one_that_stops(net, folder, pins, pods):
    start = pods("relay", "web.test")
    (folder / "etc/resolv.conf").write_text(f"nameserver {dns.SERVER}\n")
    with contextlib.closing(dns.Zone(net, {"web.test": [("A", 3600, BACKEND_ADDR[4])]})) as zone:
        pod = ready(start(pins))
        zone.answer = dns.BAD["failing"]
        with talking(net) as talk:
            following = start(pins)
            wait_until(lambda: "waits for an answer" in following.log, 20, lambda: following.log)
            talk.exchange(1000)
            assert pod.end() == 0, pod.log
            talk.exchange(1000)
            talk.finish()
        assert following.end() == 0, following.log


@pytest.mark.parametrize("name", ["web.test", "never.test"])
def test_a_pod_takes_over_when_dns_fails_for_both(net, folder, pins, pods, name):
    start = pods("relay", name)
    (folder / "etc/resolv.conf").write_text(f"nameserver {dns.SERVER}\n")
    with contextlib.closing(dns.Zone(net, {"web.test": [("A", 1, BACKEND_ADDR[4])]})) as zone:
        pod = ready(start(pins))
        zone.answer = dns.BAD["failing"]
        wait_until(lambda: "cannot be looked up" in pod.log, 20, lambda: pod.log)
        following = ready(start(pins))
        listed = following.execute(["/usr/bin/lbctl", "backends"]).stdout
        assert (f"{BACKEND_ADDR[4]}:{BACK}" in listed) == (name in zone.records)
        assert [pod.end(), following.end()] == [0, 0]
    assert "waits for an answer" not in following.log


def test_reloads_do_not_cancel_the_takeover_by_the_next_pod(pins, pods):
    start = pods("auto")
    pod = ready(start(pins))
    following = start(pins)
    wait_until(lambda: "has taken over" in pod.execute(["/usr/bin/lbctl", "reload"]).stderr, 60,
               lambda: pod.log)
    following.wait_ready()
    assert "this one serves on" not in pod.log
    assert [pod.end(), following.end()] == [0, 0]


def test_a_pod_with_other_addresses_does_not_take_over(net, folder, pins, pods):
    start = pods("relay")
    path = folder / "etc/layer4-lb/lb.yaml"
    config = {**json.loads(path.read_text()), "reload_on_change": False}
    made = []
    for rule in reversed(config["rules"]):
        path.write_text(json.dumps({**config, "rules": [rule]}))
        made.append(ready(start(pins)))
    with talking(net) as talk:
        talk.finish()
    assert [pod.end() for pod in made] == [0, 0]


def test_a_takeover_needs_the_password_from_the_folder(net, daemon):
    rules = [{"name": "r", "listen": f"0.0.0.0:{PORT}", "backends": [f"{BACKEND_ADDR[4]}:{BACK}"]}]
    with daemon({"acceleration": "relay", "rules": rules}, options=["--share-listeners"]) as d:
        name, password = (os.readlink(f"{d.pin_dir}+next/{note}")
                          for note in ("socket", "password"))
        for word, first in ((d.instance, 0), (password, takeover.WELCOME)):
            with net.call(LB, takeover.Peer, d, f"\0layer4-lb/takeover/{name}") as peer:
                peer.hello(instance=word)
                assert peer.take_offer()[0] == first
        assert password not in d.log


@pytest.mark.parametrize("name", ["daemonset", "deployment"])
def test_two_pods_of_a_manifest_fit_on_one_node(name):
    spec = manifest(name)["spec"]["template"]["spec"]
    config = configuration()
    # 30 s is the default of timeouts.drain_ms.
    assert spec["terminationGracePeriodSeconds"] > int(config["shutdown_delay_ms"][:-1]) + 30
    assert spec["hostNetwork"] and "ports" not in spec["containers"][0]
    assert "--share-listeners" in spec["containers"][0]["args"]
