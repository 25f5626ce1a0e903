# SPDX-License-Identifier: MIT
"""`health_ports` answers probes as configured, and misses none during reloads and upgrades."""
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from lbtest.nat import serve  # pylint: disable=unused-import
from lbtest.nat import LISTEN, addr, nat_rule
from lbtest.net import CLIENT, LB, LB_ADDR
from lbtest.probes import ask, status
from lbtest.process import wait_until
from lbtest.takeover import successor, wait_ended

CHECKED = {"acceleration": "relay",
           "health_check": {"interval_ms": 100, "timeout_ms": 1000, "fall": 1, "rise": 1}}
PORT, OTHER = 15021, 81  # the first is among the local ports of the daemon


def test_a_port_answers_its_paths_and_nothing_else(net, daemon, serve):
    first, _, _ = serve(0), serve(1), serve(2)
    paths = ["/alive", {"path": "/two", "needs": [{"rules": "a", "backends": 2}]},
             {"path": "/both", "needs": ["a", "dead"], "fail_status": 500},
             {"path": "/either", "needs": [{"rules": ["a", "dead"]}]},
             {"path": "/json*", "status": 202, "body": "{}", "content_type": "application/json"},
             {"path": "/figures", "metrics": True}]
    d = daemon({"admin": {"page": True},
                "health_ports": [{"listen": [f"0.0.0.0:{PORT}", f"[::]:{PORT}"], "paths": paths},
                                 {"listen": f"0.0.0.0:{OTHER}", "greeting": "OK\n"}],
                "rules": [nat_rule([addr(0), addr(1), {"addr": addr(2), "backup": True}], "a",
                                   **CHECKED),
                          nat_rule([addr(3)], "dead", LISTEN + 1, **CHECKED)]}).start()
    for method in "GET", "HEAD", "OPTIONS", "POST":
        for version in "1.0", "1.1":
            assert status(net, PORT, "/alive?x=1", method, version) == 200
    assert status(net, PORT, "/alive", family=6) == 200
    for path in "/", "/metrics", "/overview.json", "/healthz", "/readyz", "/alive/":
        assert status(net, PORT, path) == 404
    answer = ask(net, PORT, b"GET /json/x HTTP/1.0\r\n\r\n")
    assert b" 202 " in answer and b"application/json" in answer and answer.endswith(b"\r\n\r\n{}")
    assert b"l4lb_" in ask(net, PORT, b"GET /figures HTTP/1.0\r\n\r\n")
    assert ask(net, OTHER, b"") == ask(net, OTHER, b"GET / HTTP/1.0\r\n\r\n") == b"OK\n"
    wait_until(lambda: status(net, PORT, "/both") == 500, 10, "the dead backend is down")
    assert status(net, PORT, "/two") == status(net, PORT, "/either") == 200
    first.close()
    wait_until(lambda: status(net, PORT, "/two") == 503, 10, "the backup does not count")
    d.ctl("drain", "a", addr(1))
    assert status(net, PORT, "/either") == 200
    d.ctl("disable", "a", addr(2))
    assert status(net, PORT, "/either") == 503


def test_no_probe_fails_during_reloads_and_an_upgrade(net, daemon):
    config = {"shutdown_delay_ms": 600000, "rules": [nat_rule([addr(0)], acceleration="relay")],
              "health_ports": [{"listen": f"0.0.0.0:{PORT}", "paths": ["/alive"]}]}
    d, done, seen = daemon(config).start(), Event(), []

    def probe():
        while not done.wait(0.002):
            seen.append(status(net, PORT, "/alive"))

    def reload(*more):
        config["health_ports"][1:] = more
        d.configure(config)
        return d.lbctl("reload")

    with ThreadPoolExecutor() as pool:
        prober = pool.submit(probe)
        try:
            assert not reload({"listen": f"0.0.0.0:{OTHER}", "paths": ["/a"]}).returncode
            assert status(net, OTHER, "/a") == 200
            assert not reload({"listen": f"{LB_ADDR[4]}:{OTHER}", "paths": ["/b"]}).returncode
            assert (status(net, OTHER, "/a"), status(net, OTHER, "/b")) == (404, 200)
            with net.call(LB, socket.create_server, ("0.0.0.0", 83)):
                assert reload({"listen": [":82", ":83"], "paths": ["/c"]}).returncode
            assert d.count_log("health_ports: cannot listen on 0.0.0.0:83") == 1
            assert status(net, OTHER, "/b") == 200
            assert not reload().returncode
            for port in OTHER, 82:
                with pytest.raises(ConnectionRefusedError):
                    net.call(CLIENT, socket.create_connection, (LB_ADDR[4], port))
            with successor(d) as new:
                wait_ended(d)
                count = len(seen)
                wait_until(lambda: len(seen) > count + 1 or prober.done(), 10, "further probes")
                done.set()
                prober.result()
                assert set(seen) == {200}
                new.process.signal(signal.SIGTERM)
                wait_until(lambda: status(net, PORT, "/alive") == 503, 10, "the stop is announced")
                new.stop()
        finally:
            done.set()


def test_included_files_add_their_ports(net, daemon, folder):
    (folder / "more.yaml").write_text(f"health_ports: {{listen: ':{OTHER}', paths: /b}}\n")
    daemon({"include": str(folder / "more.yaml"),
            "health_ports": [{"listen": f":{PORT}", "paths": ["/a"]}],
            "rules": [nat_rule([addr(0)], acceleration="relay")]}).start()
    assert status(net, PORT, "/a") == status(net, OTHER, "/b") == 200


def test_a_daemon_that_shares_its_listeners_leaves_the_probes_to_the_other(net, daemon):
    config = {"shutdown_delay_ms": 600000, "rules": [nat_rule([addr(0)], acceleration="relay")],
              "acceleration": "relay", "health_ports": [{"listen": f":{PORT}", "paths": ["/a"]}]}
    old, _ = (daemon(config, options=["--share-listeners"]).start() for _ in range(2))
    old.process.signal(signal.SIGTERM)
    wait_until(lambda: old.count_log("told to stop"), 10, lambda: old.log)
    old.lbctl("reload")
    assert {status(net, PORT, "/a") for _ in range(20)} == {200}
