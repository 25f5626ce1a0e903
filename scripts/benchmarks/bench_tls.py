#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
The benchmark of TLS termination: compares layer4-lb with Debian 12's HAProxy, which is linked with
the same OpenSSL, and with Debian 13's. All have the same certificates, the same single cipher and
group, the same number of threads, and plain TCP to the backend. bench.py has the order of the
measurements, the CPU cost and the report.

tests/e2e/tls_load.c measures handshakes and bulk data, and wrk measures requests.
"""

import json
import os
import shutil
import sys
from argparse import Namespace

import bench
import bench_cpu
import bench_loads
import bench_net
import bench_peers
import bench_report
from bench_cpu import Window
from bench_loads import Figures, Load, Metrics, tool
from bench_net import Net, Program
from bench_peers import Peer

# service -> (port the balancer listens on, port of the backend). `rsa` has an RSA certificate, all
# others have an ECDSA one.
SERVICES = {"ecdsa": (7443, 9007), "rsa": (7444, 9007), "http": (7445, 8080),
            "sink": (7446, 9201), "bytes": (7447, 9101)}
# Only one cipher and one group are allowed. Otherwise the result could depend on which one a
# program prefers.
CIPHERS = "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256"
SUITE = "TLS_AES_128_GCM_SHA256"
GROUP = "X25519"
KEYS = {"ecdsa": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"],
        "rsa": ["rsa", "-pkeyopt", "rsa_keygen_bits:2048"]}


def certificate(folder: str, service: str) -> str:
    """
    Returns the path of a file with certificate and key, as HAProxy needs them. The file is made
    once for each output folder.
    """
    kind = service if service in KEYS else "ecdsa"
    path = os.path.join(folder, f"tls-{kind}.pem")
    if not os.path.exists(path):
        os.makedirs(folder, exist_ok=True)
        parts = [f"{path}.key", f"{path}.crt"]
        bench_net.must(["openssl", "req", "-x509", "-nodes", "-days", "365", "-subj", "/CN=bench",
                        "-newkey", *KEYS[kind], "-keyout", parts[0], "-out", parts[1]])
        text = ""
        for part in reversed(parts):
            with open(part, encoding="ascii") as made:
                text += made.read()
            os.unlink(part)
        with open(path, "w", encoding="ascii", opener=private) as out:
            out.write(text)
    return path


def private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


class Haproxy(bench_peers.Haproxy):
    services = SERVICES

    def certificate(self, service: str) -> str:
        return certificate(self.options.out, service)

    def config(self) -> str:
        listens = "".join(f"""
listen {name}
    bind {bench_net.LB_ADDR}:{listen} ssl crt {self.certificate(name)} curves {GROUP}
    server backend {bench_net.BACKEND_ADDR}:{port}
""" for name, (listen, port) in self.services.items())
        return f"""global
    nbthread {self.options.workers}
    maxconn {bench_peers.MAXCONN}
    ssl-default-bind-options ssl-min-ver TLSv1.2
    ssl-default-bind-ciphers {CIPHERS}
    ssl-default-bind-ciphersuites {SUITE}

defaults
    mode tcp
    maxconn {bench_peers.MAXCONN}
    timeout connect 5s
    timeout client 10m
    timeout server 10m
{listens}"""


class HaproxyTrixie(Haproxy, bench_peers.HaproxyTrixie):
    def certificate(self, service: str) -> str:
        """Copies the file into the chroot, and returns its path in there."""
        inside = os.path.join("/tmp", os.path.basename(original := super().certificate(service)))
        shutil.copy(original, self.options.trixie + inside)
        return inside


class Layer4Lb(bench_peers.Layer4Lb):
    services = SERVICES

    def __init__(self, key: str, options: Namespace) -> None:
        super().__init__(key, options)
        self.title, self.chooses = "layer4-lb", False

    def config(self) -> str:
        rules = "".join(f"""
  - name: {name}
    listen: "{bench_net.LB_ADDR}:{listen}"
    backends: ["{bench_net.BACKEND_ADDR}:{port}"]
    tls:
      enabled: true
      cert: {certificate(self.options.out, name)}
      key: {certificate(self.options.out, name)}
      ciphers: "{CIPHERS}:{SUITE}"
      groups: {GROUP}""" for name, (listen, port) in self.services.items())
        return f"""workers: {self.options.workers}
access_log: off
admin:
  metrics: {bench_peers.METRICS}
rules:{rules}
"""


def measured(load: "TlsLoad | TlsWrk", net: Net, peer: Peer, proc: Program | None, window: Window,
             seconds: int) -> tuple[Figures, float, Window]:
    """
    Runs <load> once to warm up, and once to measure. Returns what its client reported, the CPU
    seconds of the balancer's processes, and the Window with the CPU time of the machine.
    """
    assert proc  # every path has a program here
    load.once(net, peer, load.warm_seconds)
    before = balancer_seconds(proc)
    with window as w:
        said = load.once(net, peer, seconds)
    return said, balancer_seconds(proc) - before, w


class TlsLoad(bench_loads.Load):
    """
    A workload of tests/e2e/tls_load. Its backend is a tool of this project that needs little CPU.
    """

    def __init__(self, title: str, metrics: Metrics, service: str, what: str, clients: int,
                 version: str = "1.3") -> None:
        super().__init__(title, metrics)
        self.service, self.what, self.clients, self.version = service, what, clients, version

    def command(self, target: tuple[str, int], seconds: int) -> list[str]:
        return [tool("tests/e2e/tls_load"), target[0], str(target[1]), self.what, str(seconds),
                str(self.clients), self.version]

    def backend(self, net: Net, options: Namespace) -> Program:
        port = SERVICES[self.service][1]
        at = f"{bench_net.BACKEND_ADDR}:{port}"
        argv = {"bytes": [tool("lb-demo-backend"), "--http", at],
                "sink": [tool("throughput"), "sink", at]}
        proc = net.start(bench_net.BACKEND,
                         argv.get(self.service, [tool("lb-demo-backend"), "--echo", at]), "backend")
        net.await_listen(proc, [port])
        return proc

    def once(self, net: Net, peer: Peer, seconds: int) -> Figures:
        argv = self.command(peer.target(self.service), seconds)
        said: Figures = json.loads(net.run(bench_net.CLIENT, argv, seconds + 30))
        if said["errors"] or not said["count"]:
            raise RuntimeError(f"tls_load: {said}")
        return said

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        said, own, w = measured(self, net, peer, proc, window, seconds)
        if self.service in ("bytes", "sink"):
            size = said["bytes"] / bench_loads.GB
            return {"rate": 8 * size / said["seconds"], "cpu": ours(w) / size, "own": own / size}, w
        return {"rate": said["count"] / said["seconds"], "cpu": ours(w) * 1e6 / said["count"],
                "own": own * 1e6 / said["count"]}, w


class TlsWrk(bench_loads.Wrk):
    scheme = "https"

    def run(self, net: Net, peer: Peer, proc: Program | None, window: Window,
            seconds: int) -> tuple[Figures, Window]:
        said, own, w = measured(self, net, peer, proc, window, seconds)
        if not said["requests"] or said["errors"]:
            raise RuntimeError(f"wrk: {said}")
        return {"rate": said["requests"] / said["seconds"],
                "cpu": ours(w) * 1e6 / said["requests"], "own": own * 1e6 / said["requests"],
                "p50": said["p50_us"], "p99": said["p99_us"]}, w


def ours(window: Window) -> float:
    """
    Returns the busy time of the machine without that of programs outside this run. This is possible
    because handshakes are computed inside programs. Where packets are forwarded, much of the work
    is done in the kernel and cannot be attributed so well.
    """
    return window.busy - window.foreign


def balancer_seconds(proc: Program) -> float:
    """CPU time of the balancer's processes so far."""
    return sum(spent for session, spent, _ in bench_cpu.read_processes().values()
               if session == proc.pid)


RATE_H = ("handshakes/s", "", 0, True)
CPU_H = ("CPU per handshake", "us", 0, False)
OWN = ("of it the balancer's", "us", 0, False)
BULK = {"rate": bench_loads.RATE_G, "cpu": bench_loads.CPU_G,
        "own": ("of it the balancer's", "s", 2, False)}
SHAKE = {"rate": RATE_H, "cpu": CPU_H, "own": OWN}
REQUEST = {"rate": bench_loads.RATE_R, "cpu": bench_loads.CPU_R,
           "own": ("of it the balancer's", "us", 1, False),
           "p50": ("p50", "us", 0, False), "p99": ("p99", "us", 0, False)}

PEERS = {"haproxy": Haproxy, "haproxy30": HaproxyTrixie, "layer4-lb": Layer4Lb}
LOADS: dict[str, Load] = {
    f"{what}-{kind}-{version}": TlsLoad(
        f"Handshakes {words}, {title}, TLS {version}, 16 at a time", SHAKE, kind, what, 16, version)
    for what, words, kinds in (("full", "in full", ("rsa", "ecdsa")),
                               ("resumed", "of resumed sessions", ("ecdsa",)))
    for kind, title in (("rsa", "RSA-2048"), ("ecdsa", "ECDSA P-256")) if kind in kinds
    for version in ("1.3", "1.2")
}
LOADS.update({
    "requests": TlsWrk("Requests over 64 kept connections", REQUEST, 2, 64),
    "upload": TlsLoad("Bulk, clients send, four streams", BULK, "sink", "send", 4),
    "download": TlsLoad("Bulk, clients receive, four streams", BULK, "bytes", "receive", 4),
})

RIVALS = ("haproxy", "haproxy30")
GOALS = tuple(("layer4-lb", key, metric, "haproxy", 1.0) for key in LOADS
              for metric in ("rate", "cpu")) + tuple(
    ("layer4-lb", key, "own", "haproxy30", 0.7) for key in ("upload", "download"))
TLS = bench.Suite("tls", PEERS, LOADS,
                  bench_report.Judged(("layer4-lb",), RIVALS, RIVALS, GOALS),
                  (("wrk", "wrk"), ("nginx", "nginx"), ("openssl", "openssl")),
                  (["wrk", "-v"], ["openssl", "version"]))


if __name__ == "__main__":
    try:
        sys.exit(bench.main(TLS))
    except KeyboardInterrupt:
        sys.exit(130)
