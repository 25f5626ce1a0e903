# SPDX-License-Identifier: MIT
"""Which backends get clients before their first check has ended, and which clients wait for it."""
import contextlib
import json
import threading

import pytest

from lbtest import named, takeover
from lbtest.backends import Backend
from lbtest.daemon import rule
from lbtest.named import CHECK, served_by
from lbtest.process import wait_until

LISTEN = ("10.81.0.1", 6660)
SLOW = {"timeout_ms": "1min", "interval_ms": 50}
RISE_NEVER = {**CHECK, **SLOW, "fall": 1, "rise": 1000000, "pause_status": [404]}


@pytest.fixture
def servers(net):
    with named.servers(net, 7660, "blue", "green") as both:
        yield both


def config(servers, path="auto", **keys):
    return {"acceleration": path, "admin": {"metrics": "off"},
            "rules": [rule("web", "%s:%d" % LISTEN, [s.entry for s in servers],
                           timeouts={"connect_ms": "1min"}, **keys)]}


def wait_saved(d, count):
    file = d.admin_socket.with_suffix(".state")
    wait_until(lambda: file.exists() and len(json.loads(file.read_text())["unhealthy"]) == count,
               20, f"{count} backends are saved as unhealthy")


@pytest.mark.parametrize("status", [503, 404], ids=["down", "paused"])
def test_a_backend_stays_out_until_a_new_daemon_has_checked_it(net, daemon, servers, status):
    _, green = servers
    green.status = status
    with daemon(config(servers, health_check=RISE_NEVER)) as d:
        wait_saved(d, 1)
        green.answers.clear()
        with takeover.upgraded(d):
            assert served_by(net, LISTEN) == {"blue": 12}
        for _ in range(2):
            d.start()
            assert served_by(net, LISTEN) == {"blue": 12}
            d.crash()
        d.start()
        with takeover.upgraded(d):
            assert served_by(net, LISTEN) == {"blue": 12}
            green.status = 200
            green.answers.set()
            wait_until(lambda: "green" in served_by(net, LISTEN), 10, "one check is enough")
        d.start()
        assert not d.admin_socket.with_suffix(".state").exists()


def test_a_rule_whose_backends_were_all_down_starts_afresh(net, daemon, servers):
    for server in servers:
        server.status = 503
    with daemon(config(servers, "relay", health_check=RISE_NEVER)) as d:
        wait_saved(d, 2)
        d.crash()
        for server in servers:
            server.answers.clear()
        d.start()
        assert served_by(net, LISTEN) == {"blue": 6, "green": 6}


def test_an_ejected_backend_needs_a_probe_after_a_crash(net, daemon, servers):
    servers[1].close()
    with daemon(config(servers, "relay", passive_health={"failures": 1, "eject_ms": "1h"})) as d:
        assert served_by(net, LISTEN) == {"blue": 12}
        wait_saved(d, 1)
        d.crash()
        d.start()
        wait_until(lambda: served_by(net, LISTEN) == {"blue": 12} and d.count_log("still fails"),
                   10, "the probe has failed")


def test_that_probe_is_needed_while_the_programs_load_too(net, daemon, servers):
    servers[1].close()
    with daemon(config(servers, passive_health={"failures": 1, "eject_ms": "1h"})) as d:
        assert served_by(net, LISTEN) == {"blue": 12}
        wait_saved(d, 1)
        d.crash()
        d.spawn()
        wait_until(lambda: served_by(net, LISTEN) == {"blue": 12} and d.count_log("still fails"),
                   10, "the probe has failed", every=0.002)
        d.wait_ready()
        assert d.log.rindex("still fails") < d.log.rindex("graft is in service")


class Redis(Backend):
    """Answers "?" with its name, and tells a check its role as soon as <answers> is set."""

    def __init__(self, net, port, name):
        self.name, self.entry = name, f"10.81.1.2:{port}"
        self.answers = threading.Event()
        super().__init__(net, port, self.answer)

    def answer(self, conn, _):
        info = b"role:%s\r\nmaster_link_status:up\r\n" % self.name.encode()
        while got := conn.recv(4096).upper():
            if got == b"?":
                conn.sendall(self.name.encode())
                continue
            self.answers.wait(60)
            conn.sendall(b"+PONG\r\n" * (b"PING" in got) + b"$-1\r\n" * (b"SET" in got) +
                         b"$%d\r\n%s\r\n" % (len(info), info) * (b"INFO" in got))


def test_clients_wait_until_a_role_has_been_checked(net, daemon):
    def configured(role):
        return config(both, health_check={"protocol": "redis", "role": role, **SLOW})

    @contextlib.contextmanager
    def only(name):
        """The body makes a change while no check gets an answer."""
        for server in both:
            server.answers.clear()
        yield
        with named.connect(net, LISTEN) as one, named.connect(net, LISTEN) as other:
            for server in sorted(both, key=lambda s: s.name == name):
                server.answers.set()
            assert [named.ask(one), named.ask(other)] == [name, name]
        assert served_by(net, LISTEN) == {name: 12}
    with contextlib.ExitStack() as stack:
        both = [stack.enter_context(contextlib.closing(Redis(net, 7662 + i, name)))
                for i, name in enumerate(["master", "slave"])]
        with only("master"):
            d = stack.enter_context(daemon(configured("primary")))
        with only("slave"):
            d.configure(configured("replica"))
            d.ctl("reload")
        with only("master"):
            d.configure(configured("primary"))
            stack.enter_context(takeover.upgraded(d))
