# SPDX-License-Identifier: MIT
"""
Failover as operators test it: nginx servers fail in four ways while wrk sends requests. Only
requests that were in flight at the failed server may fail.
"""
import re
import signal
import shutil
import time
from datetime import datetime

import pytest

from lbtest.backends import wait_status
from lbtest.daemon import rule
from lbtest.net import BACKEND, BACKEND_ADDR, CLIENT, LB_ADDR
from lbtest.process import wait_until

LISTEN, BACK = 7190, 8190
PORTS = [BACK + i for i in range(4)]
CONNECTIONS = 16
CHECK = {"enabled": True, "interval_ms": 200, "timeout_ms": 200, "protocol": "http", "rise": 2,
         "fall": 2}
# Seconds until a dead backend is down, as docs/health.md says, and 0.3 for a busy machine.
BOUND = 2.2 * 0.2 + 2 * 0.2 + 0.3

CONFIG = """
daemon off; master_process off; worker_processes 1; pid {folder}/nginx-{port}.pid;
error_log /dev/null; events {{ worker_connections 4096; }}
http {{
  access_log off; client_body_temp_path {folder}; proxy_temp_path {folder};
  fastcgi_temp_path {folder}; uwsgi_temp_path {folder}; scgi_temp_path {folder};
  server {{ listen {addr}:{port} backlog=4096; location / {{ return 200 "{port}\\n"; }} }}
}}
"""


class Nginx:
    def __init__(self, net, folder, port):
        self.net, self.folder, self.port = net, folder, port
        self.config = folder / f"nginx-{port}.conf"
        self.config.write_text(CONFIG.format(folder=folder, port=port, addr=BACKEND_ADDR[4]))
        self.process = None
        self.start()

    def start(self):
        self.process = self.net.start(BACKEND, f"nginx-{self.port}",
                                      ["nginx", "-c", str(self.config)], self.folder)

    def signal(self, number):
        self.process.signal(number)

    def close(self):
        self.process.signal(signal.SIGCONT)
        self.process.kill()


@pytest.fixture
def servers(net, folder):
    if not (shutil.which("nginx") and shutil.which("wrk")):
        pytest.skip("nginx or wrk is not installed")
    made = [Nginx(net, folder, port) for port in PORTS]
    yield made
    for s in made:
        s.close()


def connections(d):
    """How many each of PORTS has had, all at the same moment."""
    page = d.metrics("l4lb_backend_connections_total")
    return [sum(count for (_, labels), count in page.items()
                if ("backend", f"{BACKEND_ADDR[4]}:{port}") in labels) for port in PORTS]


def shares_of(d, enough):
    """The connections of each of PORTS in three seconds, or in less if each has <enough>."""
    before = connections(d)
    for _ in range(3):
        time.sleep(1)
        shares = [now - b for now, b in zip(connections(d), before)]
        if min(shares) >= enough:
            break
    return shares


def began(flow):
    """When the client of a line of the access log came, in seconds since 1970."""
    return datetime.fromisoformat(flow["time"]).timestamp() - int(flow["duration_ms"]) / 1000


class Dead:
    """A backend that has just failed: it must be down within BOUND and get no connection then."""

    def __init__(self, d, port):
        self.name = f"{BACKEND_ADDR[4]}:{port}"
        wait_status(d, 0, BOUND, backend=self.name)
        self.since, self.until = time.time(), None
        time.sleep(0.5)  # clients come meanwhile

    def ends(self):
        """The backend is about to come back."""
        self.until = time.time()

    def assert_unused(self, flows):
        """Call this when the log is complete: a reset connection is logged up to 2 s later."""
        late = [f for f in flows if f["backend"] == self.name
                and self.since + 0.01 < began(f) < self.until]
        assert not late, (len(late), late[:3])


def errors_of(wrk):
    found = re.search(r"Socket errors: connect (\d+), read (\d+), write (\d+), timeout (\d+)", wrk)
    return tuple(map(int, found.groups())) if found else (0, 0, 0, 0)


@pytest.mark.parametrize("acceleration", ["auto", pytest.param("relay", marks=pytest.mark.long)])
@pytest.mark.alone(reason="measures how soon checks notice, under full load")
def test_only_requests_in_flight_fail_when_servers_die_in_four_ways(net, daemon, folder, servers,
                                                                    acceleration):
    d = daemon({"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}",
                               [f"{BACKEND_ADDR[4]}:{p}" for p in PORTS], health_check=CHECK,
                               timeouts={"connect_ms": 500}, acceleration=acceleration)]}).start()
    wait_until(lambda: d.metric("l4lb_backend_health_status") == 4, 3, "all backends are up")
    wrk = net.start(CLIENT, "wrk", ["wrk", "-t1", f"-c{CONNECTIONS}", "-d120s",
                                    "--timeout", "30s", "-H", "Connection: close",
                                    f"http://{LB_ADDR[4]}:{LISTEN}/"], folder)
    wait_until(lambda: min(connections(d)) > 100, 10, "all serve", 0.1)
    servers[0].signal(signal.SIGKILL)
    killed = Dead(d, PORTS[0])
    servers[1].signal(signal.SIGSTOP)
    stopped = Dead(d, PORTS[1])
    hole = f"chain c {{ type filter hook input priority 0; tcp dport {PORTS[2]} drop; }}"
    with net.nft(BACKEND, hole):
        holed = Dead(d, PORTS[2])
        for dead in (killed, stopped, holed):
            dead.ends()
    servers[0].process.wait(5)
    servers[0].start()
    servers[1].signal(signal.SIGCONT)
    wait_status(d, 4, 3)
    reject = f"chain c {{ type filter hook input priority 0; tcp dport {PORTS[3]} reject with " \
             "tcp reset; }"
    with net.nft(BACKEND, reject):
        rejecting = Dead(d, PORTS[3])
        rejecting.ends()
    wait_status(d, 4, 3)
    time.sleep(1)
    shares = shares_of(d, 1000)
    wrk.signal(signal.SIGINT)
    assert wrk.wait(60) == 0
    out = wrk.stdout
    connect, read, write, timeout = errors_of(out)
    # Only requests to the server that was killed, and to the one that answers with RST, may fail.
    assert connect == timeout == 0 and read + write <= 2 * CONNECTIONS, out
    assert "Non-2xx" not in out, out
    mean = sum(shares) / len(shares)
    assert mean > 100 and all(abs(s - mean) <= 0.1 * mean for s in shares), shares
    requests = re.search(r"(\d+) requests in", out).group(1)
    print(f"{acceleration}: {requests} requests, {read + write} in flight failed, shares {shares}")
    flows = d.flows()
    ends = {f["reason"] for f in flows}
    assert ends <= {"done", "reset_by_backend", "reset_by_client"}, ends
    resets = {f["backend"] for f in flows if f["reason"] == "reset_by_backend"}
    assert resets <= {f"{BACKEND_ADDR[4]}:{PORTS[i]}" for i in (0, 3)}, resets
    for dead in (killed, stopped, holed, rejecting):
        dead.assert_unused(flows)
    d.stop()
