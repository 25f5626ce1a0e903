# SPDX-License-Identifier: MIT
"""
Daemons with --share-listeners, each in namespaces as a pod of deploy/k8s has them: its own mounts
and processes, a read-only root, an empty /run, and the network of its node.
"""
import contextlib
import os
import signal
import time
from pathlib import Path

import yaml

from .daemon import LBCTL, PROGRAM
from .net import LB
from .process import PATIENCE, ROOT, run, wait_until

MANIFESTS = ROOT / "deploy/k8s"
PROGRAMS = {"/usr/bin/layer4-lb": PROGRAM, "/usr/bin/lbctl": LBCTL}
# What the container runtime prepares, for `sh -c`. $1: the folder of the ConfigMap; $2: of pins.
PREPARE = """set -e
mount --make-rprivate /
mount --bind "$1" /etc
mount -t tmpfs -o mode=0777 run /run
[ -z "$2" ] || mount --mkdir --bind "$2" /run/layer4-lb.bpf
mount -t tmpfs bpf /sys/fs/bpf
mount -t proc proc /proc
mount --bind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
mount -o remount,bind,ro /
cd /
shift 2
exec "$@"
"""


def manifest(name):
    return yaml.safe_load((MANIFESTS / f"{name}.yaml").read_text())


class Pod:
    """A pod of the DaemonSet on the load balancer's host. <etc>: has layer4-lb/lb.yaml."""
    made = 0

    def __init__(self, net, folder, etc, pins=""):
        self.net = net
        self.spec = manifest("daemonset")["spec"]["template"]["spec"]
        self.container, = self.spec["containers"]
        security = {**self.spec["securityContext"], **self.container["securityContext"]}
        capabilities = ",".join(f"+{c.lower()}" for c in security["capabilities"]["add"])
        Pod.made += 1
        # The program's file in the image has the capabilities. Here they are ambient, which has the
        # same effect.
        self.process = net.start(LB, f"pod{Pod.made}", [
            "unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", PREPARE, "sh", etc,
            pins,
            "setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}",
            "--pdeathsig", "keep",  # a change of the user would undo --kill-child
            "--clear-groups", "--bounding-set", f"-all,{capabilities}",
            "--inh-caps", f"-all,{capabilities}", "--ambient-caps", f"-all,{capabilities}",
            PROGRAM, *self.container["args"]], folder)
        self.pid = wait_until(self._find_process_1, 5, "the pod has a process")

    def _find_process_1(self):
        path = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        return int((path.read_text().split() or [0])[0])

    @property
    def log(self):
        return self.process.stderr

    def execute(self, command):
        """Runs a command in the container, as `kubectl exec` and the probes do."""
        words = [PROGRAMS.get(w, w) for w in command]
        user = self.spec["securityContext"]["runAsUser"]
        return run("nsenter", "--target", self.pid, "--mount", "--pid", "--net", "--setuid", user,
                   "--setgid", user, "--", *words, check=False)

    def probe(self, kind):
        return self.execute(self.container[kind]["exec"]["command"]).returncode == 0

    def wait_ready(self):
        """The kubelet asks the startup probe until it succeeds, then the readiness probe."""
        probe = self.container["startupProbe"]
        seconds = probe["periodSeconds"] * probe["failureThreshold"]
        for kind in ("startupProbe", "readinessProbe"):
            wait_until(lambda kind=kind: self.probe(kind), seconds,
                       lambda kind=kind: f"{kind}\n{self.log}", every=0.1)

    def wait_carried(self, carrier: str) -> None:
        """Waits until the access log has a flow of this forwarding path."""
        wait_until(lambda: f" carrier={carrier} " in self.process.stdout, 10,
                   lambda: f"a flow is on {carrier}\n{self.log}", every=0.1)

    def end(self):
        """
        Ends the pod: preStop hook, SIGTERM, grace period. Returns the exit code. AssertionError:
        the kubelet would have killed it.
        """
        begin = time.monotonic()
        hook = self.container.get("lifecycle", {}).get("preStop")
        if hook:
            self.execute(hook["exec"]["command"])
        os.kill(self.pid, signal.SIGTERM)
        left = self.spec["terminationGracePeriodSeconds"] - (time.monotonic() - begin) / PATIENCE
        return self.process.wait(left)

    def kill(self):
        """Returns when the daemon is gone: `unshare` waits for it."""
        if self.process.alive():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
            self.process.wait(10)
        self.process.kill()


def configuration(**changes):
    """The lb.yaml of the ConfigMap, with other values for these top-level keys."""
    return {**yaml.safe_load(manifest("configmap")["data"]["lb.yaml"]), **changes}
