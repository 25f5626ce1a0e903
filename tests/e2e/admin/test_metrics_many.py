# SPDX-License-Identifier: MIT
"""
The metrics of few and of many rules. `LB_METRICS_RULES=4000 scripts/test --e2e -k metrics_many --
-s` prints the size of the page, and the time to fetch it.
"""
import gzip
import os
import re
import socket
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from lbtest import machine
from lbtest.backends import Backend, one_byte
from lbtest.daemon import rule
from lbtest.net import BACKEND, CLIENT, LB
from lbtest.process import wait_until

RULES = int(os.environ.get("LB_METRICS_RULES", "120"))
BACKENDS = 10  # of each rule


def fetch(d, query="", **headers):
    """The text and the headers of /metrics, and how long it took."""
    def ask():
        url = "http://%s:%d/metrics%s" % (*d.metrics_addr, query)
        begun = time.monotonic()
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers),
                                    timeout=60) as answer:
            body = answer.read()
            return body, answer.headers, time.monotonic() - begun
    return d.net.call(LB, ask)


def series(text):
    """{series: value} of a page."""
    return dict(line.rsplit(" ", 1) for line in text.decode().splitlines() if line[0] != "#")


def test_up_to_1000_backends_no_series_is_missing(daemon):
    known = {line for line in (Path(__file__).parent / "series.txt").read_text().splitlines()
             if line[0] != "#"}
    backends = [f"10.81.1.2:{1 + i}" for i in range(1000)]

    def config(count):
        return {"cluster": {"enabled": True, "name": "n", "bind_addr": "10.81.0.1:7946",
                            "insecure": True},
                "rules": [rule("r", "10.81.0.1:6690", ["10.81.1.2:7690"],
                               deny_list=["10.99.0.0/16"],
                               rate_limit={"enabled": True, "requests_per_second": 9, "burst": 9},
                               bandwidth_limit={"enabled": True,
                                                "client": {"upload_per_sec": 1000000}}),
                          rule("many", "10.81.0.1:6691", backends[:count])]}
    with daemon(config(999)) as d:
        assert len(known) > 200 and not known - set(series(fetch(d)[0]))
        d.configure(config(1000))
        d.lbctl("reload")
        fewer = set(series(fetch(d)[0]))
        assert 'l4lb_connections_total{rule="r"}' in fewer
        assert 'l4lb_ends_total{rule="r",reason="no_backend"}' not in fewer
        # A page with fewer rules has all their series again.
        one = set(series(fetch(d, "?rule=r")[0]))
        assert one == {s for s in known | one if 'rule="r"' in s} and len(one) > 180
        both = set(series(fetch(d, "?rule=r&rule=")[0]))
        assert not known - both and not [s for s in both if 'rule="many"' in s]
        with pytest.raises(urllib.error.HTTPError, match="404"):
            fetch(d, "?rule=nobody")


@pytest.fixture
def many(net, daemon):
    """A daemon with RULES rules, each of whose backends has an address of its own."""
    net.ip(BACKEND, "route add local 10.90.0.0/15 dev lo")
    net.ip(LB, "route add 10.90.0.0/15 via 10.81.1.2")
    rules = [{"name": f"web-{i}", "listen": f"10.81.0.1:{2000 + i}",
              "backends": [f"10.{90 + i // 2000}.{i // 10 % 200}.{i % 10 * 10 + b + 1}:8080"
                           for b in range(BACKENDS)]} for i in range(RULES)]
    backend = Backend(net, 8080, one_byte, "0.0.0.0")
    d = daemon({"rules": rules})
    d.start(300)
    yield d
    backend.close()
    d.stop(60)
    net.ip(LB, "route del 10.90.0.0/15 via 10.81.1.2")
    net.ip(BACKEND, "route del local 10.90.0.0/15 dev lo")


def ask_all(first, last):
    """Opens a connection to each backend of these rules."""
    for i in range(first, last):
        for _ in range(BACKENDS):
            with socket.create_connection(("10.81.0.1", 2000 + i), 20) as conn:
                conn.sendall(b"?")
                assert conn.recv(1) == b"!"


def measure(d, what):
    pages = [fetch(d) for _ in range(5)]
    body, took = pages[-1][0], sorted(page[2] for page in pages)[2]
    print(f"\n{RULES} rules with {BACKENDS} backends, {what}: {len(body) / 1e6:.1f} MB, "
          f"{len(body.splitlines())} lines, {took:.2f} s")
    return body


def test_many_rules_have_a_small_page(many):
    before = machine.process_rss(many.pid)
    idle = measure(many, "unused")
    # A rule has no series for what it does not use, nor for what has never happened.
    assert not re.search(rb"l4lb_(tls|queue|bandwidth_limit|carrier_refusals|ends)\w*\{", idle)
    many.net.call(CLIENT, ask_all, 0, RULES)

    def counted():
        return many.metric("l4lb_connections_total") == RULES * BACKENDS
    wait_until(counted, 20, "all connections are counted", every=0.5)
    busy = measure(many, "all in use")
    there = series(busy)
    for i in (0, RULES - 1):
        assert there[f'l4lb_connections_total{{rule="web-{i}"}}'] == str(BACKENDS)
    assert b"l4lb_backend_connect_duration_seconds_bucket{" not in busy
    assert (b"l4lb_connect_duration_seconds_bucket{" in busy) == (RULES <= 1000)
    assert len(busy) < 5000 * RULES if RULES > 1000 else len(busy) < 10000 * RULES
    zipped, headers, took = fetch(many, **{"Accept-Encoding": "gzip"})
    assert headers["Content-Encoding"] == "gzip" and len(zipped) < len(busy) / 8
    assert set(series(gzip.decompress(zipped))) >= set(there)
    print(f"compressed: {len(zipped) / 1e6:.1f} MB, {took:.2f} s; memory of the daemon: "
          f"{before >> 20} MiB before, {machine.process_rss(many.pid) >> 20} MiB after")
