# SPDX-License-Identifier: MIT
"""`lbctl certificates` lists what the daemon has loaded, and the names in it stay text."""
import shutil

from lbtest.certs import Authority, Pair
from lbtest.nat import LISTEN, addr, nat_rule
from lbtest.process import run


def config(**keys):
    return {"rules": [nat_rule([addr()], name, LISTEN + i, acceleration="relay", **more)
                      for i, (name, more) in enumerate(keys.items())]}


def listed(d, *options):
    return d.ctl("certificates", *options)["certificates"]


def test_every_use_is_listed_and_the_soonest_comes_first(daemon, folder):
    root = Authority(folder, "root")
    middle = Authority(folder, "middle", root)
    shop = middle.issue("shop.example", "www.shop.example", "10.0.0.1", "fd00::1")
    shop.cert.write_text(shop.cert.read_text() + middle.cert.read_text())
    old = root.issue("old.example", start="20200101000000Z", end="20200301120000Z")
    own = root.issue(cn="the balancer", usage="clientAuth", end="20991231235959Z")
    towards = {"ca": str(root.cert), "name": "app.example"}
    with daemon(config(
            front={"tls": {**shop.config(), "certificates": [old.config()],
                           "client_ca": str(root.cert)}},
            back={"backend_tls": {**towards, "client_cert": str(own.cert),
                                  "client_key": str(own.key)}},
            checked={"health_check": {"tls": True, "tls_settings": towards}}, plain={})) as d:
        rows = listed(d)
        assert [r["expires"] for r in rows] == sorted(r["expires"] for r in rows)
        assert sorted((r["rule"], r["role"], r["key"], r["file"], r["subject"]) for r in rows) == [
            ("back", "ca", "backend_tls.ca", str(root.cert), "CN=root"),
            ("back", "client", "backend_tls.client_cert", str(own.cert), "CN=the balancer"),
            ("checked", "ca", "health_check.tls_settings.ca", str(root.cert), "CN=root"),
            ("front", "ca", "tls.client_ca", str(root.cert), "CN=root"),
            ("front", "chain", "tls.cert", str(shop.cert), "CN=middle"),
            ("front", "server", "tls.cert", str(shop.cert), "CN=shop.example"),
            ("front", "server", "tls.certificates[0].cert", str(old.cert), "CN=old.example")]
        assert (rows[0]["begins"], rows[0]["expires"]) == ("2020-01-01T00:00:00Z",
                                                           "2020-03-01T12:00:00Z")
        assert rows[0]["days_left"] < 0 and rows[1]["days_left"] in (29, 30)
        assert rows[1]["names"] == ["shop.example", "www.shop.example", "10.0.0.1", "fd00::1"]
        assert rows[-1]["names"] == ["the balancer"]
        lines = [line.split() for line in d.lbctl("certificates").stdout.splitlines()]
        assert lines[1] == ["front", "server", "2020-03-01", "expired", str(old.cert),
                            "old.example", "CN=root"]
        assert lines[2][3] in ("29", "30") and lines[2][4:] == [
            str(shop.cert), "shop.example,www.shop.example,10.0.0.1,+1", "CN=middle"]
        assert {r["rule"] for r in listed(d, "--rule", "back")} == {"back"}
        assert d.lbctl("certificates", "--rule", "plain").stdout == "no certificates are in use\n"
        assert d.ctl("certificates", "--rule", "none", code=1)["error"] == "no such rule"


def test_a_renewed_file_counts_after_a_reload_and_a_bundle_is_one_row(daemon, folder):
    authorities = [Authority(folder, f"ca {i}") for i in range(11)]
    (folder / "bundle.pem").write_text("".join(a.cert.read_text() for a in authorities))
    pair = authorities[0].issue("a.example", end="20980101000000Z")
    with daemon(config(r={"tls": {**pair.config(), "client_ca": str(folder / "bundle.pem")}})) as d:
        renewed = authorities[0].issue("a.example", end="20990101000000Z")
        shutil.copy(renewed.cert, pair.cert)
        shutil.copy(renewed.key, pair.key)
        bundle, server = listed(d)
        assert (bundle["last_of"], server["last_of"], server["expires"][:4]) == (11, None, "2098")
        d.ctl("reload")
        assert listed(d)[1]["expires"][:4] == "2099"
        assert " ca-bundle " in d.lbctl("certificates").stdout


def test_names_cannot_steer_the_terminal(daemon, folder):
    names = [b"a\x1b[2J\n.example", b"b\x00\xff\xc2\x9b.example", b"c" * 127]
    der = b"".join(b"\x82" + bytes([len(name)]) + name for name in names)
    pair = Pair(folder / "odd.pem", folder / "odd.key")
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-utf8", "-subj",
        "/CN=Müller\x1b[31m\u009b", "-addext", f"subjectAltName=DER:3081{len(der):02x}{der.hex()}",
        "-keyout", pair.key, "-out", pair.cert)
    with daemon(config(r={"tls": pair.config()})) as d:
        row, = listed(d)
        assert row["names"] == [r"a\1B[2J\0A.example", r"b\00\FF\C2\9B.example", "c" * 127]
        assert row["issuer"] == row["subject"] == r"CN=Müller\1B[31m\C2\9B"
        lines = d.lbctl("certificates").stdout.splitlines()
        assert len(lines) == 2 and all(map(str.isprintable, lines))
