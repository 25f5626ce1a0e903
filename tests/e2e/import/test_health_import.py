# SPDX-License-Identifier: MIT
"""Probes get the same statuses from HAProxy or nginx as from the daemon with the imported file."""
import contextlib
import socket

import pytest

from lbtest.compared import WAIT, start_imported, start_original
from lbtest.net import LB
from lbtest.probes import ask, status
from lbtest.process import ROOT, wait_until

GOLDEN = ROOT / "tests/import/golden"
BOTH = pytest.mark.parametrize("start", [start_original, start_imported])


class Stage:
    """What the functions that start a program need of lbtest.compared.Stage."""

    def __init__(self, stack, net, folder):
        self.stack, self.net, self.folder = stack, net, folder

    def spawn(self, *command):
        process = self.net.start(LB, command[0], command, self.folder)
        self.stack.callback(process.kill)
        return process

    def serve(self, port):
        return self.stack.enter_context(
            self.net.call(LB, socket.create_server, ("127.0.0.1", port)))

    def expect(self, statuses):
        """<statuses> is {"PORT/path": status}."""
        def got(*how):
            with contextlib.suppress(ConnectionError):
                return {at: status(self.net, int(at[:4]), at[4:], *how) for at in statuses}
            return None
        wait_until(lambda: got() == statuses, WAIT, lambda: f"{statuses}, not {got()}")
        assert got("HEAD", "1.1") == statuses
        return got


@pytest.fixture
def stage(net, folder):
    with contextlib.ExitStack() as stack:
        yield Stage(stack, net, folder)


@BOTH
def test_the_ports_of_haproxy(stage, start):
    a, b, c = (stage.serve(port) for port in (7001, 7002, 7003))
    start(stage, GOLDEN / "health-ports.cfg")
    probes = {"8001/healthz": 200, "8002/healthz": 200, "8003/": 200, "8004/ready/x": 204,
              "8004/ping": 200, "8004/": 404, "8001/": 503, "8003/metrics": 503,
              "8005/metrics": 403}
    assert stage.expect(probes)("OPTIONS") == probes
    stage.expect({"8001/stats": 200, "8001/metrics": 200, "8006/": 401})
    a.close()
    stage.expect(probes | {"8001/healthz": 503, "8002/healthz": 503})
    b.close()
    stage.expect({"8003/": 200, "8004/ready": 500, "8004/live": 200})
    c.close()
    stage.expect({"8003/": 503})
    for port in 7001, 7002, 7003:
        stage.serve(port)
    stage.expect(probes)


@BOTH
def test_the_ports_of_nginx(stage, start):
    start(stage, GOLDEN / "nginx-health-ports.conf")
    probes = {"8001/healthz": 200, "8001/healthzz?x": 200, "8001/healthz/deep/x": 503,
              "8001/ready": 202, "8001/ready/": 403, "8001/metrics": 403, "8002/any": 204}
    assert stage.expect(probes)("OPTIONS") == probes
    stage.expect({"8001/stub_status": 200})
    assert status(stage.net, 8001, "/healthz", family=6) == 200
    assert ask(stage.net, 8003, b"") == b"up\n"
