# SPDX-License-Identifier: MIT
"""scripts/install-deps with the real apt and dpkg, on a made-up host in a temporary folder."""

import hashlib
import os
import pathlib
import subprocess

import pytest

SCRIPT = pathlib.Path(__file__).resolve().parents[2] / "scripts/install-deps"
FIELDS = "Package: {}\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n"
POSTINST = """#!/bin/sh
deb-systemd-helper enable {name}.service
ln -sf ../init.d/{name} "$DPKG_ROOT/etc/rc2.d/S01{name}"
"$DPKG_ROOT/usr/sbin/policy-rc.d" {name} start
echo $? >"$DPKG_ROOT/policy-for-{name}"
exit {status}
"""

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root installs packages")


class Host:
    """A host with iptables-persistent, and with all for the tests but the offered packages."""

    def __init__(self, root):
        self.root = root
        self.offers = {}
        self.env = dict(os.environ, DPKG_ROOT=str(root), APT_CONFIG=str(root / "apt.conf"))
        for folder in ("etc/rc2.d", "etc/systemd/system/multi-user.target.wants", "usr/sbin",
                       "var/cache/apt", "var/lib/apt/lists", "var/log/apt", "archive"):
            (root / folder).mkdir(parents=True)
        self.write("var/lib/dpkg/status", "")
        self.write("etc/apt/sources.list", f"deb [trusted=yes] file:{root}/archive ./\n")
        self.write("apt.conf", f'Dir "{root}"; APT::Sandbox::User "root"; DPkg::Options {{'
                   f'"--root={root}"; "--log=/dev/null"; "--force-script-chrootless"; }};\n')

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run(self, *command):
        return subprocess.run(command, env=self.env, cwd=self.root, capture_output=True, text=True,
                              check=False)

    def offer(self, name, relations="", status=0):
        control = FIELDS.format(name) + relations
        self.write(f"{name}/DEBIAN/control", control)
        self.write(f"{name}/DEBIAN/postinst", POSTINST.format(name=name, status=status))
        self.write(f"{name}/etc/init.d/{name}", "")
        self.write(f"{name}/lib/systemd/system/{name}.service",
                   f"[Install]\nWantedBy=multi-user.target\nAlias=other-{name}.service\n")
        package = self.root / f"archive/{name}.deb"
        self.run("dpkg-deb", "--nocheck", "-Znone", "-b", name, package).check_returncode()
        self.offers[name] = (f"{control}Filename: ./{name}.deb\nSize: {package.stat().st_size}\n"
                             f"SHA256: {hashlib.sha256(package.read_bytes()).hexdigest()}\n")

    def install(self):
        names = ["iptables-persistent", *self.run(SCRIPT, "--test-all", "--list").stdout.split()]
        self.write("var/lib/dpkg/status", "".join(
            FIELDS.format(name) + "Status: install ok installed\n\n"
            for name in names if name not in self.offers))
        self.write("archive/Packages", "\n".join(self.offers.values()))
        return self.run(SCRIPT, "--test-all")

    def has(self, name):
        return "install ok installed" in self.run("dpkg-query", "-s", name).stdout

    def enabled(self):
        links = [*self.root.glob("etc/systemd/**/*"), *self.root.glob("etc/rc2.d/S*")]
        return [link for link in links if link.is_symlink()]


@pytest.mark.parametrize("name, status", [("ufw", 0), ("bpftool", 1)])
def test_a_package_that_would_remove_another_is_left_out_and_named(tmp_path, name, status):
    host = Host(tmp_path)
    host.offer("gcc")
    host.offer(name, "Breaks: iptables-persistent\n")
    done = host.install()
    assert done.returncode == status and f"leaving out {name}," in done.stderr, done.stderr
    assert host.has("iptables-persistent") and host.has("gcc") and not host.has(name)
    assert not list(tmp_path.glob("usr/sbin/*"))


@pytest.mark.parametrize("status", [0, 1], ids=["success", "failure"])
def test_no_new_service_starts_or_stays_enabled(tmp_path, status):
    host = Host(tmp_path)
    host.offer("nginx", "Depends: helper\n", status)
    host.offer("helper")
    host.write("usr/sbin/policy-rc.d", "#!/bin/sh\nexit 0\n")
    own = tmp_path / "etc/systemd/system/multi-user.target.wants/nginx.service"
    own.symlink_to("/etc/systemd/system/nginx.service")
    done = host.install()
    assert done.returncode == status, done.stderr
    assert (tmp_path / "var/lib/systemd/deb-systemd-helper-enabled/other-helper.service").exists()
    assert (tmp_path / "policy-for-helper").read_text() == "101\n"
    assert host.enabled() == [own]
    assert (tmp_path / "usr/sbin/policy-rc.d").read_text() == "#!/bin/sh\nexit 0\n"


def without_apt(folder, *options, **variables):
    """Runs the script with the commands of this host, except for those of apt and dpkg."""
    for command in pathlib.Path("/usr/bin").iterdir():
        if not command.name.startswith(("apt", "dpkg")):
            (folder / command.name).symlink_to(command)
    return subprocess.run([SCRIPT, *options], env={"PATH": str(folder), **variables},
                          capture_output=True, text=True, check=False)


def test_another_distribution_that_has_everything_passes_silently(tmp_path):
    done = without_apt(tmp_path, "--test")
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_another_distribution_is_told_exactly_what_it_lacks(tmp_path):
    partial = tmp_path / "partial"
    partial.write_text('#!/bin/sh\n[ "$2" != libxdp ]\n')
    partial.chmod(0o755)
    done = without_apt(tmp_path, "--coverage", CLANG="clang-0", PKG_CONFIG=str(partial))
    assert (done.returncode, done.stderr.splitlines()) == (1, [
        "install-deps: missing: the command clang-0 (Debian's package clang)",
        "install-deps: missing: the library libxdp (Debian's package libxdp-dev)",
        "install-deps: not checked on this system: gcovr"])
