# SPDX-License-Identifier: MIT
"""The tar file of `make dist`, in a root that has only busybox."""
import json
import os
import re
import shutil
import signal
from pathlib import Path

import pytest

from lbtest import dns, tls
from lbtest.backends import Backend
from lbtest.certs import Authority
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.process import BUILD, ROOT, run, wait_until
from lbtest.reloading import BACK, LISTEN, config, echo, one  # echo is a fixture
from lbtest.shipped import flow_on_nat, private

BUSYBOX = shutil.which("busybox")
# The launcher and the installer must cope with any folder.
TOP = "/opt/a b"

pytestmark = pytest.mark.skipif(
    not (BUSYBOX and shutil.which("dpkg-query") and run("ldd", BUSYBOX, check=False).returncode),
    reason="no dpkg or no static busybox: scripts/install-deps --test-all")


@pytest.fixture(scope="module")
def packed(tmp_path_factory):
    out = tmp_path_factory.mktemp("dist")
    run("env", f"LB_BUILD={BUILD}", ROOT / "scripts/packaging/dist", out, seconds=300)
    return next(out.iterdir())


@pytest.fixture
def root(packed, folder):
    top = folder / "root"
    for name in ("bin", "dev", "etc", "opt", "proc", "run", "sys", "tmp"):
        (top / name).mkdir(parents=True)
    (top / "dev/null").touch()
    shutil.copy(BUSYBOX, top / "bin")
    shutil.copy(packed, top / "tmp")
    run("chroot", top, "/bin/busybox", "--install", "-s", "/bin")
    shell(top, f"tar -xzf /tmp/*.tar.gz -C /opt && mv /opt/* '{TOP}'")
    return top


def inside(root, *shared):
    """A command prefix for <root>, which gets the paths <shared> from the host."""
    mounts = [f"mount --rbind {path} {root}{path}" for path in ("/proc", "/dev/null", *shared)]
    return [*private(" && ".join(mounts)), "chroot", root, "/bin/env", "-i",
            "PATH=/bin:/usr/local/bin"]


def shell(root, command, *shared):
    return run(*inside(root, *shared), "sh", "-ec", command, seconds=120).stdout


@pytest.fixture
def pair(net, folder, root):
    """The certificate of app.test, a TLS backend that <root> can look up and trusts."""
    ca = Authority(folder)
    issued = ca.issue("app.test")
    (root / "etc/pki/tls/certs").mkdir(parents=True)
    shutil.copy(ca.cert, root / "etc/pki/tls/certs/ca-bundle.crt")
    (root / "etc/resolv.conf").write_text(f"nameserver {dns.SERVER}\n")
    names = dns.Dnsmasq(net, folder)
    names.set(app=[BACKEND_ADDR[4]])
    backend = Backend(net, BACK + 9, tls.serving(issued, tls.echo))
    yield issued
    backend.close()
    names.close()


def test_it_serves_nat_names_and_tls_through_upgrades(net, daemon, folder, root, pair, echo):
    (root / "etc/site.pem").write_text(pair.cert.read_text() + pair.key.read_text())
    secure = one("tls", 1, [{"addr": f"app.test:{BACK + 9}"}], backend_tls={"enabled": True},
                 tls={"enabled": True, "cert": "/etc/site.pem", "key": "/etc/site.pem"})
    d = daemon(config(one(acceleration="nat"), secure, access_log="off"))
    shutil.copy(d.config, root / "etc/lb.yaml")
    d.command = [*inside(root, "/sys"), f".{TOP}/bin/layer4-lb", "--config", "/etc/lb.yaml",
                 "--instance", d.instance]
    d.start()
    flow = flow_on_nat(net, d)
    try:
        # The unpacked daemon starts itself, then the installed one, and that one its replacement.
        for options in ("", "--binary /usr/local/sbin/layer4-lb", ""):
            old = d.pid
            shell(root, f"'{TOP}/install'")
            reply = shell(root, f"lbctl --instance {d.instance} --json upgrade {options}")
            d.pid = json.loads(reply)["pid"]
            wait_gone(old)
            assert Path(f"/proc/{d.pid}/comm").read_text() == "layer4-lb\n"
            flow.exchange()
            flow_on_nat(net, d).end()
            with tls.connect(net, (LB_ADDR[4], LISTEN + 1), tls.client_context(verify=False)) as c:
                c.sendall(b"ping")
                assert c.recv(4) == b"ping"
        flow.end()
    finally:
        os.kill(d.pid, signal.SIGKILL)
        wait_gone(d.pid)


def wait_gone(pid):
    wait_until(lambda: not Path(f"/proc/{pid}/exe").exists(), 30, f"process {pid} has ended")


@pytest.mark.parametrize("before", ["true", "mkdir -p /usr/local/bin; ln -s bin /usr/local/sbin"],
                         ids=["sbin", "sbin_is_bin"])
def test_an_installation_stands_alone_and_can_be_removed(root, before):
    shell(root, before)
    files = set(root.rglob("*"))
    shell(root, f"'{TOP}/install'; mv '{TOP}' /away")
    unit = (root / "usr/local/lib/systemd/system/layer4-lb.service").read_text()
    shell(root, re.search(r"^ExecStart=(\S+)", unit, re.M).group(1) +
          " --check --config /etc/layer4-lb/lb.yaml")
    for name in ("layer4-lb", "lbctl", "lb-import", "lb-kube"):
        assert shell(root, f"{name} --version") == run(BUILD / name, "--version").stdout
    shell(root, f"mv /away '{TOP}'; '{TOP}/uninstall'")
    assert set(root.rglob("*")) == files


def test_each_bundled_file_has_its_licence_and_names_its_source(root):
    top = Path(f"{root}{TOP}")
    rows = [line.split() for line in (top / "licenses/FILES").read_text().splitlines()]
    assert {top / row[0] for row in rows} == {
        path for path in (top / "lib").rglob("*") if path.is_file() and not path.is_symlink()}
    for _, licence, source in rows:
        assert re.fullmatch(r"\S+=\d\S*", source)
        text = (top / "licenses" / licence).read_text()
        for cited in re.findall(r"/usr/share/(common-licenses/[\w.-]*\w)", text):
            assert (top / "licenses" / cited).exists(), (licence, cited)
