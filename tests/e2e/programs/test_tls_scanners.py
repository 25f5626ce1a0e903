# SPDX-License-Identifier: MIT
"""
TLS scanners report nothing above LOW for the default configuration. `make scan-tls` runs the full
scan. test_tls.py checks sslscan's output in detail.
"""
import json
import os
import shutil
import time

import pytest

from lbtest import backends
from lbtest.net import CLIENT
from lbtest.process import run
from lbtest.tls_rule import (  # fixtures, too
    AT, LISTEN, ca, pair, serve, start)

FULL = os.environ.get("LB_SCAN") == "full"
# Protocols and the server's cipher preference; test_tls.py checks each cipher. A full scan adds
# cipher categories, forward secrecy, the certificate, known attacks and simulated browsers. HTTP
# headers are never checked: they are the backend's.
TESTS = ["-p", "-P"] + (["-s", "-f", "-S", "-U", "-c"] if FULL else [])
FINE = ("OK", "INFO", "LOW", "DEBUG")
# Findings about testssl.sh's own openssl, which lacks features.
OWN = ("engine_problem",)
# testssl.sh often lets its openssl connect to "invalid."; rejecting DNS queries saves the timeouts.
NO_NAMES = "chain c { type filter hook output priority 0; meta l4proto { tcp, udp } " \
           "th dport 53 reject; }"


@pytest.mark.parametrize("kind", ["ec", "rsa"] if FULL else ["ec"])
def test_testssl_finds_nothing_above_low(net, start, serve, ca, folder, kind):
    if not shutil.which("testssl"):
        pytest.skip("testssl.sh is not installed")
    serve(backends.good)
    # A realistic certificate: valid for long, with an address for revocation checks.
    end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 300 * 86400))
    pair = ca.issue("app.example", kind=kind, end=end,
                    more="crlDistributionPoints=URI:http://ca.example/list.crl")
    d = start(pair.config())
    report = folder / "testssl.json"
    with net.nft(CLIENT, NO_NAMES):
        # Without this variable, each of its calls of openssl would read the host's authorities.
        done = run(*net.inside(CLIENT), "env", f"SSL_CERT_FILE={ca.cert}",
                   "testssl", "--quiet", "--color", 0, "--warnings", "off",
                   "--nodns", "none", "--ip", AT[0], "--add-ca", ca.cert, *TESTS, "--jsonfile",
                   report, f"app.example:{LISTEN}", check=False, seconds=400 if FULL else 200)
    found = {f["id"]: f for f in json.loads(report.read_text())}
    print(done.stdout)
    # Make sure that the scan reached the load balancer: without answers it finds nothing either.
    assert found["TLS1_2"]["severity"] == found["TLS1_3"]["severity"] == "OK", done.stdout
    assert found["cipher_order"]["severity"] == "OK", done.stdout
    assert {found[i]["finding"] for i in ("SSLv2", "SSLv3", "TLS1", "TLS1_1")} == {"not offered"}
    if FULL:
        assert found["secure_client_renego"]["severity"] == "OK", done.stdout
        assert found["cert_chain_of_trust"]["severity"] == "OK", done.stdout
    bad = [f for f in found.values() if f["severity"] not in FINE and f["id"] not in OWN]
    assert not bad, json.dumps(bad, indent=1)
    d.stop()
