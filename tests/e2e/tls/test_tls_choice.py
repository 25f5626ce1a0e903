# SPDX-License-Identifier: MIT
"""Which of several certificates a client gets: by its name, and by the keys that it can use."""
import shutil

import pytest

from lbtest.handshake import ECDSA_ONLY, RSA_ONLY, shake
from lbtest.process import run, wait_until
from lbtest.tls_rule import AT, ca, echo, pair, serve, start  # fixtures, too

VERSIONS = ["-tls1_2", "-tls1_3"]


def subjects(net, name, version):
    """The common names that a client gets with ECDSA only, and with RSA only."""
    got = [shake(net, AT, f"{version} {only[version]}", name) for only in (ECDSA_ONLY, RSA_ONLY)]
    return [one and one["subject"] for one in got]


@pytest.fixture(scope="module")
def issued(ca):
    return {cn: ca.issue(*names, cn=cn, kind=cn.split()[1]) for cn, names in {
        "default rsa": ["default.example", "10.81.0.1"],
        "narrow ec": ["default.example"],
        "default ec": ["default.example", "10.81.0.1", "more.example"],
        "wild ec": ["*.app.example"], "wild rsa": ["*.app.example"],
        "own ec": ["own.app.example", "alone.example"]}.items()}


@pytest.mark.parametrize("version", VERSIONS)
def test_each_kind_of_client_gets_a_certificate_that_it_can_use(net, start, echo, issued, version):
    first, *others = (one.config() for one in issued.values())
    d = start({**first, "certificates": others})
    assert subjects(net, "x.app.example", version) == ["wild ec", "wild rsa"]
    assert subjects(net, "default.example", version) == ["narrow ec", "default rsa"]
    # "narrow ec" lacks the address, by which a client without a name verifies.
    for name in ("other.example", None):
        assert subjects(net, name, version) == ["default ec", "default rsa"]
    # The wildcard helps only the client that cannot use the certificate of the name.
    assert subjects(net, "own.app.example", version) == ["own ec", "wild rsa"]
    assert subjects(net, "alone.example", version) == ["own ec", None]
    d.stop()


@pytest.mark.parametrize("version", VERSIONS)
def test_a_client_without_the_curve_of_a_certificate_gets_the_wildcard(net, start, echo, ca,
                                                                       issued, version):
    """Some browsers have ECDSA, but not P-521."""
    own = ca.issue("own.app.example", cn="own p521", kind="p521")
    d = start({**issued["wild rsa"].config(), "certificates": [own.config()]})
    narrow = "-groups X25519:P-256 -sigalgs ecdsa_secp256r1_sha256:rsa_pss_rsae_sha256"
    got = [shake(net, AT, f"{version} {options}", "own.app.example") for options in ("", narrow)]
    assert [one and one["subject"] for one in got] == ["own p521", "wild rsa"]
    d.stop()


@pytest.mark.parametrize("version", VERSIONS)
def test_each_certificate_of_a_name_has_its_own_ocsp_response(net, start, echo, ca, issued,
                                                              version):
    both = [issued["wild ec"], issued["wild rsa"]]
    d = start({**both[0].config(), "ocsp": str(ca.ocsp(both[0])),
               "certificates": [{**both[1].config(), "ocsp": str(ca.ocsp(both[1]))}]})
    for one, only in zip(both, (ECDSA_ONLY, RSA_ONLY)):
        got = shake(net, AT, f"-status {version} {only[version]}", None)
        serial = run("openssl", "x509", "-noout", "-serial", "-in", one.cert).stdout
        assert serial.strip() == f"serial={got['stapled']}"
    d.stop()


def test_an_optional_ocsp_response_stops_neither_a_start_nor_a_renewal(net, daemon, echo, ca,
                                                                       issued, folder):
    def renew(one):
        (certs / "a.pem").write_text(one.cert.read_text() + one.key.read_text())
    certs = folder / "renewed"
    certs.mkdir()
    renew(issued["wild ec"])
    (certs / "a.pem.ocsp").touch()
    d = daemon({"acceleration": "relay", "rules": [{
        "name": "r", "listen": f"{AT[0]}:{AT[1]}", "backends": ["10.81.1.2:7960"],
        "tls": {"cert": str(certs), "ocsp_optional": True}}]}).start()
    assert "a.pem.ocsp: there is no usable OCSP response (is no OCSP response (DER))" in d.log
    assert not shake(net, AT, "-status")["stapled"]
    shutil.copy(ca.ocsp(issued["wild ec"]), certs / "a.pem.ocsp")
    d.ctl("reload")
    assert shake(net, AT, "-status")["stapled"]
    renew(issued["own ec"])
    d.ctl("reload")
    got = shake(net, AT, "-status")
    assert (got["subject"], got["stapled"]) == ("own ec", None)
    wait_until(lambda: "(is about another certificate)" in d.log, 5, "a warning")
    d.stop()


def test_names_replace_those_of_the_certificate_and_strict_sni_refuses_others(net, start, echo,
                                                                              issued):
    listed = [{**issued["own ec"].config(), "names": ["a.test", "*.b.test"]},
              {**issued["wild rsa"].config(), "names": ["*"]}]
    d = start({"certificates": listed})
    assert subjects(net, "x.b.test", "-tls1_3") == ["own ec", None]
    assert subjects(net, "alone.example", "-tls1_3") == ["app.example", "wild rsa"]
    d.stop()
    d = start({"certificates": listed, "strict_sni": True})
    for version in VERSIONS:
        assert [bool(shake(net, AT, version, name)) for name in
                ("A.test", "app.example", "alone.example", "*", None)] == [1, 1, 0, 0, 0]
    d.stop()


def test_a_folder_stands_for_its_files_also_for_new_ones(net, daemon, echo, ca, issued, folder):
    certs = folder / "certs"
    (certs / "old").mkdir(parents=True)
    (certs / ".hidden").write_text("no certificate")
    config = {"acceleration": "relay", "reload_on_change": True, "rules": [{
        "name": "r", "listen": f"{AT[0]}:{AT[1]}", "backends": ["10.81.1.2:7960"],
        "tls": {"cert": str(certs)}}]}

    def put(name, one):
        shutil.copy(one.key, certs / f"{name}.key")
        shutil.copy(one.cert, certs / name)

    put("b.pem.rsa", issued["wild rsa"])
    put("b.pem.ecdsa", issued["wild ec"])
    shutil.copy(ca.ocsp(issued["wild ec"]), certs / "b.pem.ecdsa.ocsp")
    with daemon(config) as d:
        assert subjects(net, None, "-tls1_2") == ["wild ec", "wild rsa"]
        assert shake(net, AT, "-status")["stapled"]
        put("c.pem", issued["own ec"])
        wait_until(lambda: shake(net, AT, name="alone.example")["subject"] == "own ec", 20,
                   "a new file is used", 0.2)
        put("c.pem", issued["narrow ec"])
        wait_until(lambda: shake(net, AT, name="default.example")["subject"] == "narrow ec", 20,
                   "a changed file is used", 0.2)
        shutil.rmtree(certs)
        certs.mkdir()
        wait_until(lambda: "the folder has no certificate" in d.log, 20, "a refused reload")
        assert subjects(net, None, "-tls1_3") == ["wild ec", "wild rsa"]
