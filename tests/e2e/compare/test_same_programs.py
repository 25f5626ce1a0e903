# SPDX-License-Identifier: MIT
"""
Real firewalls and container engines treat clients alike on every path. They run in the scene's
network namespace, and in a mount namespace in which their files are copies.
"""
import shutil

import pytest

from lbtest.grafting import LB_BACK_ADDR
from lbtest.net import BACKEND_ADDR, LB
from lbtest.process import run, wait_until
from lbtest.scene import PORT, PORTS, PROBE
from lbtest.table import Table

table = Table()
row = table.row
P = PROBE[4]


class Installed:
    """A program with empty /run and /var/lib, and with copies of the folders <own>."""

    def __init__(self, s, program, *own):
        if not shutil.which(program):
            pytest.skip(f"{program} is not installed: scripts/install-deps --test-all")
        self.scene = s
        script = "".join(f"mount -t tmpfs own {d}; " for d in ("/run", "/var/lib", "/var/log"))
        script += "".join(f"cp -a {d} /run/own{n}; mount --bind /run/own{n} {d}; "
                          for n, d in enumerate(own))
        # Whatever the program leaves running ends with the first process of the PID namespace.
        holder = s.net.start(LB, program, [
            "unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec",
            f"{script} echo ready; exec cat"], s.folder)
        s.stack.callback(holder.kill)
        wait_until(lambda: holder.stdout, 5, lambda: holder.stderr)
        ns = f"/proc/{holder.pid}/ns"
        self.enter = ["nsenter", f"--net={ns}/net", f"--mount={ns}/mnt",
                      f"--pid={ns}/pid_for_children", "sh", "-ec"]

    def __call__(self, command, check=True):
        return run(*self.enter, command, check=check, seconds=60).stdout


@row
def ufw(s):
    sh = Installed(s, "ufw", "/etc/ufw")
    s.start()
    sh(f"ufw logging off; ufw allow {PORT}/tcp; ufw --force enable")
    s.expect("A A")
    sh(f"ufw prepend deny from {P}")
    s.expect("silence silence")
    sh("ufw reload")
    s.expect("silence")
    sh(f"ufw delete deny from {P}; ufw prepend limit from {P} to any port {PORT} proto tcp")
    s.expect("A A A A A refused refused")


@row
def firewalld(s):
    sh = Installed(s, "firewalld", "/etc/firewalld")
    s.start()
    sh("mkdir /run/dbus; dbus-daemon --system --nopidfile; "
       "firewalld --nofork --nopid >/run/said 2>&1 &")
    wait_until(lambda: "running" in sh("firewall-cmd --state", check=False), 30,
               lambda: sh("cat /run/said"), 0.3)
    sh(f"firewall-cmd --add-port={PORT}/tcp")
    s.expect("A A")
    sh(f"firewall-cmd --add-rich-rule='rule family=ipv4 source address={P} drop'")
    s.expect("silence silence")
    sh("firewall-cmd --reload")  # which forgets the port
    s.warms = False
    s.expect("unreachable")


JAIL = f"""
[sshd]
enabled = false
[lb]
enabled = true
filter =
failregex = client=<ADDR>:\\d+ .* reason=done
ignoreip = 10.81.0.2
backend = polling
maxretry = 3
port = {PORT}
logpath = LOG
"""


@row
def fail2ban_reads_the_access_log(s):
    sh = Installed(s, "fail2ban-server", "/etc/fail2ban")
    s.start()
    jail = JAIL.replace("LOG", str(s.daemon.access_log))
    sh(f"cat >/etc/fail2ban/jail.local <<'END'{jail}END\n"
       "mkdir /run/fail2ban /var/lib/fail2ban; fail2ban-client start")
    s.expect("A A A")
    wait_until(lambda: P in s.run("iptables -S"), 20, lambda: sh("cat /var/log/fail2ban.log"), 0.1)
    s.expect("refused refused")
    sh(f"fail2ban-client unban {P}")
    s.settle()  # the change of rules ends the lease
    s.expect("A")


def podman(s, *options):
    """Starts a container on podman's bridge, as the scene's side `pod`. Returns its address."""
    sh = Installed(s, "podman", "/etc/cni", "/dev/shm")
    engine = "podman --runtime crun --storage-driver vfs --cgroup-manager cgroupfs"
    # The container gets no control group, but crun starts only where it finds cgroup v2.
    sh("mount -t cgroup2 cgroup2 /sys/fs/cgroup; mount -o remount,bind,ro /sys/fs/cgroup")
    sh("mkdir -p /run/pod/usr; for d in bin lib lib64; do ln -s usr/$d /run/pod; done; "
       f"{engine} run -d --name pod --cgroups disabled --ulimit nofile=1024 --ulimit nproc=1024 "
       f"-v /usr:/usr:ro {' '.join(options)} --rootfs /run/pod sleep 600")
    address, pid = sh(engine + " inspect -f '{{.NetworkSettings.IPAddress}} {{.State.Pid}}' pod"
                      ).split()
    name = s.net.names["pod"] = s.net.names[LB] + "pod"
    # `ip netns attach` wants the number that the process has out here.
    link = sh(f"readlink /proc/{pid}/ns/net").strip().replace("[", "\\[")
    found = run("sh", "-c", f"find /proc/[0-9]*/ns/net -lname '{link}'", check=False).stdout
    run("ip", "netns", "attach", name, found.split("/")[2])
    return address


@row
def podman_container_beside_us(s):
    address = podman(s)
    s.start()
    direct = s.connect(address, to=BACKEND_ADDR[4], port=PORTS["A"], side="pod")
    assert s.visits[direct.token].source == LB_BACK_ADDR[4], "it is masqueraded"
    direct.reason = None
    s.expect("A A A")


@row
def podman_publishes_the_backends_port(s):
    podman(s, f"-p {PORTS['A']}:{PORTS['A']}")
    s.move_backends("pod")
    s.start(backends=[f"{LB_BACK_ADDR[4]}:{PORTS['A']}"])
    s.path, s.graft, s.warms = "lease", None, False
    s.expect("A A A")


@row
def podman_publishes_our_port(s):
    """The daemon is in the container's network."""
    podman(s, f"-p {PORT}:{PORT}")
    names = s.net.names
    names[LB], names["pod"] = names["pod"], names[LB]
    s.start()
    s.expect("A A A")
    s.run(f"iptables -I FORWARD -s {P} -j DROP", "pod")
    s.expect("silence")


test_real_programs_treat_clients_alike = table.test()
