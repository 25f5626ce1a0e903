# SPDX-License-Identifier: MIT
"""
The access log at a syslog server: what rsyslog makes of it, servers that come late, restart or do
not read, and reloads that change the output. Each client is refused by a closed port, for a line.
"""
import contextlib
import re
import shutil
import socket
import subprocess

import pytest

from lbtest.daemon import rule
from lbtest.net import LB
from lbtest.process import run, wait_until
from lbtest.scene import scene

PORT, LOG = 7395, 7396
DROPPED = "l4lb_access_log_dropped_total"


def config(access_log):
    return {"access_log": access_log, "workers": 1, "acceleration": "relay",
            "rules": [rule("r", f"127.0.0.1:{PORT}", ["127.0.0.1:1"], retries=0)]}


def visit(net, count=1):
    def clients():
        for _ in range(count):
            with contextlib.suppress(ConnectionError), socket.create_connection(
                    ("127.0.0.1", PORT), 5) as conn:
                conn.recv(1)
    net.call(LB, clients)


def server(net, protocol):
    if protocol == "tcp":
        made = net.call(LB, socket.create_server, ("127.0.0.1", LOG))
    else:
        made = net.call(LB, socket.socket, socket.AF_INET, socket.SOCK_DGRAM)
        made.bind(("127.0.0.1", LOG))
    made.settimeout(5)
    return made


def read_lines(listener, count):
    with listener.accept()[0] as conn, conn.makefile() as stream:
        conn.settimeout(5)
        return [stream.readline() for _ in range(count)]


@pytest.mark.parametrize("url", ["udp://127.0.0.1", "tcp://[::1]", "tcp://localhost:514"])
def test_rsyslog_reads_host_tag_and_facility(daemon, net, folder, url):
    program = shutil.which("rsyslogd") or pytest.skip("rsyslogd is not installed")
    out, module = folder / "out", f"im{url[:3]}"
    (folder / "conf").write_text(
        f'module(load="{module}") input(type="{module}" port="514")\n'
        'template(name="t" type="string" string="%pri-text%|%hostname%|%programname%|%msg%\\n")\n'
        f'local3.* action(type="omfile" file="{out}" template="t")\n')
    with subprocess.Popen([*net.inside(LB), program, "-n", "-iNONE", "-f", folder / "conf"]) as p:
        try:
            wait_until(lambda: run(*net.inside(LB), "ss", "-Hltun4", "sport = :514").stdout, 20,
                       "rsyslogd listens", every=0.1)
            daemon(config({"path": url, "facility": "local3"})).start()
            visit(net, 20)
            wait_until(lambda: out.exists() and out.read_text().count("\n") == 20, 8, "20 lines")
        finally:
            p.terminate()
    host = socket.gethostname().split(".")[0]
    for line in out.read_text().splitlines():
        assert re.fullmatch(rf"local3.info\|{host}[^|]*\|layer4-lb\| time=.* id=\w+", line)


def test_tcp_loses_no_line_to_a_late_or_restarted_server(daemon, net):
    d = daemon(config(f"tcp://127.0.0.1:{LOG}")).start()
    lines = []
    for _ in range(2):
        visit(net, 10)
        with server(net, "tcp") as listener:
            lines += read_lines(listener, 10)
    assert len({line.split("id=")[1] for line in lines}) == 20
    assert d.count_log("Connection refused; lines are kept") == 1
    assert d.metric(DROPPED) == 0


def test_udp_counts_refused_lines_and_keeps_the_others(daemon, net):
    d = daemon(config(f"udp://127.0.0.1:{LOG}")).start()
    visit(net, 20)
    wait_until(lambda: d.metric(DROPPED), 5, "a refused line is counted")
    with server(net, "udp") as listener:
        got = [listener.recv(4096)]
        got += [listener.recv(4096) for _ in range(19 - int(d.metric(DROPPED)))]
    assert len(set(got)) + d.metric(DROPPED) == 20


def test_a_server_that_does_not_read_delays_nothing(daemon, net):
    with server(net, "tcp"):
        d = daemon(config(f"tcp://127.0.0.1:{LOG}")).start()
        wait_until(lambda: visit(net, 1000) or d.metric(DROPPED), 60, "lines are lost")
        d.check_quiet()
        d.stop()
    assert d.count_log(r"ended with \d+ lines not written") == 1


def test_reloads_change_the_output(daemon, net, folder):
    d = daemon(config("off")).start()

    def reload(access_log, code=0):
        d.configure(config(access_log))
        d.ctl("reload", code=code)
    # No name server is asked: the namespace has no route to one.
    reload("tcp://syslog.invalid")
    visit(net, 3)
    wait_until(lambda: d.count_log("its name cannot be looked up"), 10, "the warning")
    with server(net, "tcp") as listener:
        reload(f"tcp://127.0.0.1:{LOG}")
        assert all("rule=r" in line for line in read_lines(listener, 3))
    reload({"path": str(d.access_log), "format": "json"})
    reload(str(folder / "missing/file"), code=1)
    visit(net)
    wait_until(lambda: '"rule":"r"' in d.access_log.read_text(), 5, "a line in the file")
    reload("off")
    visit(net)
    assert d.metric(DROPPED) == 0
    d.stop()
    assert d.access_log.read_text().count("\n") == 1


def test_the_user_of_the_service_reaches_a_server_by_name(ready_to_test, folder):
    with scene(folder / "scene", "auto") as s, server(s.net, "tcp") as listener:
        s.start({"access_log": f"tcp://localhost:{LOG}"})
        client = s.connect()
        s.close(client)
        client.reason = None  # it has no line in the scene's file
        assert f"client={client.address} " in read_lines(listener, 1)[0]
