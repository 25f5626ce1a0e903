# SPDX-License-Identifier: MIT
"""A Debian with systemd as process 1, between the namespaces of a client and of a backend."""
import json
import shlex
import signal

from lbtest.net import LB, Net
from lbtest.process import ROOT, Process, run, wait_until

IMAGE = f"layer4-lb:{(ROOT / 'VERSION').read_text().strip()}"
# Programs in Go, such as kubectl, otherwise spend a fifth of their time on collecting garbage.
LESS_GC = "GOGC=400"


class Host:
    """The host sees <folder> as /mnt. It makes its own network, or becomes <side> of <net>."""
    live = []

    def __init__(self, release, folder, net=None, side=LB):
        self.release, self.folder = release, folder
        self.lbctl = "lbctl"  # the command that reaches the daemon
        folder.chmod(0o755)
        self.owns_net = not net
        self.net = net or Net(f"h{len(Host.live)}")
        self.process = Process("host", [ROOT / "scripts/testing/boot-host", release, folder,
                                        self.net.names[side]], folder)
        Host.live.append(self)

    def wait_booted(self):
        wait_until((self.folder / "enter").exists, 30, lambda: f"boot\n{self.process.stderr}")
        self.wait("systemctl is-active basic.target")

    def attempt(self, script, stdin=""):
        return run(self.folder / "enter", LESS_GC, "bash", "-ec", script, check=False,
                   seconds=180, stdin=stdin)

    def sh(self, script, stdin=""):
        """Runs shell commands that must succeed, and returns their output."""
        done = self.attempt(script, stdin)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def succeeds(self, script):
        return self.attempt(script).returncode == 0

    def wait(self, script, seconds=90):
        wait_until(lambda: self.succeeds(script), seconds, lambda: self.attempt(script), every=0.25)

    def write(self, path, content):
        """Writes text, or else JSON, which is also YAML."""
        self.sh(f"install -D -m 0644 /dev/stdin {shlex.quote(path)}",
                content if isinstance(content, str) else json.dumps(content, indent=1))

    def ctl(self, words):
        return json.loads(self.sh(f"{self.lbctl} --json {words}"))

    def pins(self):
        return self.sh("find /sys/fs/bpf -path '*layer4-lb*' -type f").split()

    def build_image(self, root):
        """Runs the Dockerfile's last stage. The tar file <root> replaces the one that compiles."""
        context = self.folder / "image"
        context.mkdir()
        (context / "root.tar").hardlink_to(root)
        last = "".join((ROOT / "Dockerfile").read_text().rpartition("\nFROM ")[1:])
        (context / "Dockerfile").write_text(f"FROM scratch AS build\nADD root.tar /image{last}")
        self.write("/etc/docker/daemon.json", {"log-driver": "journald"})
        self.sh(f"systemctl start docker; docker build -t layer4-lb -t {IMAGE} /mnt/image")

    def logs(self):
        """The end of the daemon's log."""
        return self.attempt("""
            journalctl -o short-precise -n 60 _SYSTEMD_UNIT=layer4-lb.service + \
                UNIT=layer4-lb.service + _SYSTEMD_UNIT=docker.service _TRANSPORT=journal
            for log in /var/log/pods/layer4-lb*/*/*.log; do
                echo $log; grep ' stderr ' $log | tail -n 30; done""").stdout

    def close(self):
        Host.live.remove(self)
        self.attempt("journalctl -o short-precise >/mnt/journal")
        self.process.signal(signal.SIGTERM)
        self.process.wait(60)
        self.process.close_stdin()
        if self.owns_net:
            self.net.close()
