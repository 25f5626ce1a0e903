# SPDX-License-Identifier: MIT
"""
A rule on one address beside a rule on all addresses of the same port: the first gets the clients of
its address, on every path (lbtest/scene.py). Backend A is that of the rule on all addresses.
"""
import contextlib
import socket
import sys
import threading

import pytest

from lbtest.acceptor import Acceptor
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.scene import PORT, PORTS, PROBE, Scene, play
from lbtest.table import ACCELERATIONS
from lbtest.udp import Server

ONE = {4: "10.81.0.9", 6: "fd81::9"}


class Beside(Scene):
    """<one> has the keys of the rule on the address ONE; None: there is no such rule."""
    one = None

    def _config(self):
        config = super()._config()
        if self.one is not None:
            backend = endpoint(BACKEND_ADDR[self.family], PORTS["B"])
            config["rules"].insert(0, rule("one", endpoint(ONE[self.family], PORT), [backend],
                                           **{"acceleration": self.acceleration, **self.one}))
        return config

    def upgrade(self):
        self.daemon.configure(self._config())
        super().upgrade()

    def address(self, verb):
        self.run(f"ip addr {verb} {ONE[4]}/32 dev lo; ip addr {verb} {ONE[6]}/128 dev lo nodad")

    def begin(self, one, **keys):
        self.one = one
        self.address("add")
        self.start(**keys)

    def at_one(self, word):
        """The clients of ONE get <word>, on whatever path."""
        for _ in range(4):
            client = self.connect(to=ONE[self.family])
            assert client.got == word
            client.carrier = self.flow_of(client)["carrier"]
            self.close(client)

    def both(self):
        self.expect("A A")
        self.warm(to=ONE[self.family])
        self.expect("B B", to=ONE[self.family])


def ipv4(s):
    s.begin({})
    s.both()


def ipv6(s):
    s.family = 6
    s.run(f"ip route add {ONE[6]} via {LB_ADDR[6]}", CLIENT)
    ipv4(s)


def the_one_stays_in_the_daemon(s):
    s.begin({"acceleration": "relay"})
    s.expect("A A")
    s.at_one("B")


def limits_of_all_spare_the_one(s):
    s.begin({}, deny_list=[PROBE[4]])
    s.warm()
    s.at_one("B")
    s.reload(deny_list=[], rate_limit={"connections_per_second": 1})
    s.at_one("B")


def limits_of_the_one_spare_all(s):
    s.begin({"deny_list": [PROBE[4]]})
    s.expect("A A")
    assert s.connect(to=ONE[4], seconds=0.2).got in ("refused", "silence")


def reloads_add_and_remove_either(s):
    s.begin(None)
    held = s.hold(to=ONE[4])
    s.one = {"timeouts": {"drain_ms": 60000}}
    s.reload()
    s.both()
    draining = s.hold("B", to=ONE[4])
    s.reload(listen=f":{PORT + 1}")
    s.at_one("B")
    assert s.connect().got == "refused"
    s.reload(listen=f":{PORT}")
    s.both()
    s.one = None
    s.reload()
    s.at_one("A")
    assert held.echo() == draining.echo() == "echo"


def upgrade_adds_the_one(s):
    s.begin(None)
    s.one = {}
    s.upgrade()
    s.at_one("B")


def start_after_a_kill(s):
    s.begin({})
    if s.acceleration != "relay":
        s.warm(to=ONE[4])
        s.hold("B", to=ONE[4])
    s.crash()
    s.start_again()
    s.both()


def the_address_comes_and_goes(s):
    s.run("sysctl -qw net.ipv4.ip_nonlocal_bind=1")
    s.one = {}
    s.start()
    for _ in range(2):
        s.address("add")
        s.both()
        s.address("del")
        s.expect("A")


@pytest.mark.parametrize("acceleration", ACCELERATIONS)
@pytest.mark.parametrize("row", [
    ipv4, ipv6, the_one_stays_in_the_daemon, limits_of_all_spare_the_one,
    limits_of_the_one_spare_all, reloads_add_and_remove_either, upgrade_adds_the_one,
    start_after_a_kill, the_address_comes_and_goes])
def test_the_exact_address_gets_its_clients(ready_to_test, folder, row, acceleration):
    play(row, folder, acceleration, Beside)


# --- on loopback, TCP and UDP ---------------------------------------------------------------------

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
LOCAL = 7391
HAND_IN = """
import os, socket, sys
kept = []
for n, host in enumerate(sys.argv[2].split(",")):
    kept.append(socket.socket(type=int(sys.argv[1])))
    kept[n].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    kept[n].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, "," in sys.argv[2])
    kept[n].bind((host, 7391))
    if kept[n].type == socket.SOCK_STREAM:
        kept[n].listen()
    assert kept[n].fileno() == 3 + n
    kept[n].set_inheritable(True)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(kept)))
os.execv(sys.argv[3], sys.argv[3:])
"""


@pytest.fixture(params=KINDS)
def local(request, net):
    """The rules `all` and `one` with backends that say their names, and a way to ask them."""
    kind = KINDS[request.param]

    def make(name, host):
        def answer(conn, _):
            conn.recv(10)
            conn.sendall(name.encode())

        server = stack.enter_context(net.call(LB, socket.socket, socket.AF_INET, kind))
        server.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            server.listen()
            stack.callback(Acceptor(server, answer).stop_listening)
        else:
            stack.callback(Server(server, 0, [], lambda _: [name.encode()]).close)
        return {"name": name, "listen": f"{host}:{LOCAL}", "protocol": request.param,
                "backends": ["%s:%d" % server.getsockname()], "timeouts": {"drain_ms": 100}}

    def ask(host):
        with net.call(LB, socket.socket, socket.AF_INET, kind) as client:
            client.settimeout(5)
            client.connect((host, LOCAL))
            client.send(b"?")
            return client.recv(10).decode()

    with contextlib.ExitStack() as stack:
        yield (kind, make("one", LB_ADDR[4]), make("all", "0.0.0.0"),
               lambda: [ask(LB_ADDR[4]), ask("127.0.0.1")])


def test_reloads_add_and_remove_either_rule_or_both(daemon, local):
    _, one, every, ask = local
    d = daemon({"rules": [one, every]}).start()
    assert ask() == ["one", "all"]
    for rules in [every], [one], [{**every, "listen": f":{LOCAL + 1}"}]:
        d.configure({"rules": rules})
        d.ctl("reload")
        assert rules != [every] or ask() == ["all", "all"]
        d.configure({"rules": [one, every]})
        d.ctl("reload")
        assert ask() == ["one", "all"]


def test_no_client_of_the_one_address_gets_the_other_rule_during_a_start(daemon, local):
    _, one, every, ask = local
    # The ports of these rules are opened between the two that matter.
    many = {**one, "name": "many", "listen": f"{LB_ADDR[4]}:31000-31999"}
    answers, done = [], threading.Event()

    def keep_asking():
        while not done.wait(0.001):
            with contextlib.suppress(OSError):
                answers.append(ask()[0])

    client = threading.Thread(target=keep_asking)
    client.start()
    try:
        daemon({"rules": [every, many, one]}).start()
        wait_until(lambda: answers, 15, "a client is served")
    finally:
        done.set()
        client.join()
    assert set(answers) == {"one"}


@pytest.mark.parametrize("hosts", ["0.0.0.0", LB_ADDR[4], f"0.0.0.0,{LB_ADDR[4]}"])
def test_either_socket_or_both_may_be_handed_in(daemon, local, hosts):
    kind, one, every, ask = local
    d = daemon({"rules": [one, every]},
               wrap=[sys.executable, "-c", HAND_IN, str(int(kind)), hosts]).start()
    assert ask() == ["one", "all"]
    assert d.count_log("was handed in") == len(hosts.split(","))


def test_the_port_is_not_shared_with_another_program(daemon, local, net):
    kind, one, every, _ = local
    d = daemon({"rules": [one]}).start()
    with net.call(LB, socket.socket, socket.AF_INET, kind) as other:
        for option in socket.SO_REUSEADDR, socket.SO_REUSEPORT:
            other.setsockopt(socket.SOL_SOCKET, option, 1)
        other.bind(("127.0.0.7", LOCAL))
        if kind == socket.SOCK_STREAM:
            other.listen()
        d.configure({"rules": [one, every]})
        d.ctl("reload", code=1)
    assert d.count_log(f"cannot listen on 0.0.0.0:{LOCAL}: Address already in use") == 1


@pytest.mark.parametrize("local", ["tcp"], indirect=True)
@pytest.mark.parametrize("bypassed", ["one", "all"])
def test_same_host_bypass_holds_for_its_rule_alone(daemon, local, bypassed):
    _, one, every, ask = local
    (one if bypassed == "one" else every)["same_host_bypass"] = "always"
    d = daemon({"acceleration": "sockmap", "rules": [one, every]}).start()
    if not d.count_log("same_host_bypass is in service"):
        pytest.skip("this kernel has no same_host_bypass")
    assert ask() == ["one", "all"]
    wait_until(lambda: len(d.flows()) == 2, 5, "both lines are written")
    assert [f["rule"] for f in d.flows() if f["why"] == "same_host"] == [bypassed]
    assert not d.count_log("shares an address")
