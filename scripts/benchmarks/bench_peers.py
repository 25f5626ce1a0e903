# SPDX-License-Identifier: MIT
"""
The paths that the benchmark measures, and how each one is set up: no load balancer (routed),
address translation in the kernel, other load balancers in common use, and layer4-lb with each value
of `acceleration`. All get the same number of threads or workers, and are tuned as their users would
for plain TCP. Every load balancer writes an access log, a line for each connection, to its standard
output, which is a file.

A path that cannot run on this machine raises Unavailable with the reason. No other path may
silently replace it.
"""

import json
import os
import re
import shutil
import subprocess
from argparse import Namespace
from dataclasses import dataclass

import bench_net
from bench_net import Net, Program

# service -> (port the balancer listens on, port of the backend)
SERVICES = {"http": (7080, 8080), "iperf": (7201, 5201), "echo": (7007, 9007)}
NGINX_PID = "nginx.pid"  # relative to the prefix of each nginx, which removes it when it ends
# layer4-lb's metrics, in the lb namespace. Only the workload `reload` reads them while it measures.
METRICS = "127.0.0.1:9091"
# The workload `idle` opens fewer connections. With two descriptors for each connection, and some
# pipes, a program stays below 20000 descriptors.
MAXCONN = 7000


class Unavailable(Exception):
    """A path cannot be measured on this machine. The text is the reason."""


def need(program: str, package: str) -> str:
    path = shutil.which(program) or shutil.which(program, path="/usr/sbin:/sbin")
    if not path:
        raise Unavailable(f"{program} is not installed (Debian package {package})")
    return path


def first_line(argv: list[str]) -> str:
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    return ((done.stdout or done.stderr).strip().splitlines() or ["unknown"])[0]


@dataclass(frozen=True)
class Added:
    """Lines that a job of bench_jobs adds to the configuration of HAProxy or layer4-lb."""
    top: str = ""  # at the top level; for HAProxy, at the end of the section `global`
    rule: tuple[str, ...] = ()  # to each `listen` section or rule

    @property
    def in_rule(self) -> str:
        return "".join(f"\n    {line}" for line in self.rule)


class Peer:
    """
    One path from the client to the backend. prepare() is called once for each run of the benchmark,
    and start() once for each measurement, in the namespaces of <net>. `text` is the configuration
    as it is written to disk, which the report prints, too.
    """
    ours = False
    bulk_only = False
    has_program = True
    chooses = False  # whether connections may leave the forwarding path `relay`
    services = SERVICES
    role, address = bench_net.LB, bench_net.LB_ADDR  # where its program runs and listens
    backends: tuple[str, ...] = (bench_net.BACKEND_ADDR,)  # for HAProxy and layer4-lb
    added = Added()
    title = ""
    text = ""
    command: list[str] = []

    def __init__(self, key: str, options: Namespace) -> None:
        self.key = key
        self.options = options
        self.version = ""

    def prepare(self) -> None:
        pass

    def config(self) -> str:
        """Returns the configuration of the path's program."""
        return self.text

    def carriers(self, net: Net) -> dict[str, float]:
        """Returns {forwarding path of layer4-lb: bytes it carried}, and {} for other programs."""
        return {}

    def target(self, service: str) -> tuple[str, int]:
        """Returns the address and the port that clients connect to."""
        return self.address, self.services[service][0]

    def few_ports_text(self) -> str:
        """
        Returns the configuration for namespaces where the load balancer may only use
        bench_net.LB_PORTS towards the backend. The same as always, if the path takes its ports from
        net.ipv4.ip_local_port_range.
        """
        return self.text

    def write_config(self, net: Net) -> str:
        path = os.path.join(net.run_dir, self.key + ".conf")
        with open(path, "w", encoding="ascii") as conf:
            conf.write(self.few_ports_text() if net.few_ports else self.text)
        return path

    def start(self, net: Net) -> Program | None:
        """
        Starts the path's program and waits until it listens. Returns None if the path has no
        program.
        """
        proc = net.start(self.role, [*self.command, self.write_config(net)], self.key)
        self.await_ready(net, proc)
        return proc

    def await_ready(self, net: Net, proc: Program) -> None:
        net.await_listen(proc, [listen for listen, _ in self.services.values()])


class Direct(Peer):
    title = "direct (routed, no load balancer)"
    has_program = False

    def target(self, service: str) -> tuple[str, int]:
        return bench_net.BACKEND_ADDR, SERVICES[service][1]

    def start(self, net: Net) -> Program | None:
        return None


class Nft(Peer):
    """
    Address translation by the kernel: it rewrites and routes every packet, as kube-proxy sets it
    up.
    """
    title = "nft DNAT"
    has_program = False

    def prepare(self) -> None:
        self.command = [need("nft", "nftables"), "-f"]
        self.version = first_line([self.command[0], "--version"])
        rules = "\n        ".join(
            f"ip daddr {bench_net.LB_ADDR} tcp dport {listen} "
            f"dnat to {bench_net.BACKEND_ADDR}:{port}"
            for listen, port in SERVICES.values())
        self.text = f"""table ip bench {{
    chain prerouting {{
        type nat hook prerouting priority dstnat;
        {rules}
    }}
}}
"""

    def start(self, net: Net) -> Program | None:
        net.run(bench_net.LB, [*self.command, self.write_config(net)], 10)
        return None


class Masquerade(Nft):
    """
    The same with the load balancer's own address and ports towards the backend (full NAT). So
    answers find their way back without a route through the load balancer.
    """
    title = "nft masquerade"

    def prepare(self) -> None:
        super().prepare()
        self.text = self.text.removesuffix("}\n") + f"""    chain postrouting {{
        type nat hook postrouting priority srcnat;
        ip daddr {bench_net.BACKEND_ADDR} meta l4proto tcp masquerade
    }}
}}
"""

    def few_ports_text(self) -> str:
        first, last = bench_net.LB_PORTS
        return self.text.replace(" masquerade\n", f" masquerade to :{first}-{last}\n")


class Haproxy(Peer):
    """Debian 12's HAProxy, as installed."""
    title = "HAProxy 2.6"
    splice = ["option splice-auto"]

    def prepare(self) -> None:
        self.command = [need("haproxy", "haproxy"), "-db", "-f"]
        self.version = first_line([self.command[0], "-v"])
        self.text = self.config()

    def servers(self, port: int) -> str:
        return "".join(f"\n    server backend{number} {addr}:{port}"
                       for number, addr in enumerate(self.backends))

    def config(self) -> str:
        listens = "".join(f"""
listen {name}
    bind {self.address}:{listen}{self.added.in_rule}{self.servers(port)}
""" for name, (listen, port) in self.services.items())
        splice = "\n    ".join(self.splice)
        return f"""global
    nbthread {self.options.workers}
    maxconn {MAXCONN}
    log stdout format raw local0
{self.added.top}
defaults
    mode tcp
    log global
    option tcplog
    maxconn {MAXCONN}
    {splice}
    timeout connect 5s
    timeout client 10m
    timeout server 10m
{listens}"""


class HaproxyTrixie(Haproxy):
    """
    Debian 13's HAProxy, in a chroot. It is far faster with bulk data than 2.6, so it is the one
    that layer4-lb has to beat.
    """
    title = "HAProxy 3.0"

    def prepare(self) -> None:
        root = self.options.trixie
        if not os.path.exists(os.path.join(root, ".complete")):
            self.bootstrap(root)
        self.command = ["chroot", root, "/usr/sbin/haproxy", "-db", "-f"]
        self.version = first_line(["chroot", root, "/usr/sbin/haproxy", "-v"])
        self.text = self.config()

    def bootstrap(self, root: str) -> None:
        debootstrap = need("debootstrap", "debootstrap")
        mirror = debian_mirror()
        if os.path.exists(root):
            raise Unavailable(f"{root} exists and is no finished chroot: remove it to try again")
        print(f"  creating a Debian trixie chroot in {root} (once, about 250 MB)", flush=True)
        os.makedirs(os.path.dirname(root), exist_ok=True)
        part = f"{root}.part-{os.getpid()}"
        # debootstrap runs in a mount namespace of its own, so its mounts end with it. Removing the
        # folder later can then remove nothing outside of it.
        done = subprocess.run(["unshare", "--mount", debootstrap, "--variant=minbase",
                               "--include=haproxy", "trixie", part, mirror],
                              env={**os.environ, **apt_proxy()}, check=False,
                              capture_output=True, text=True)
        if done.returncode:
            said = (done.stdout + done.stderr).strip().splitlines()
            shutil.rmtree(part, ignore_errors=True)
            raise Unavailable("debootstrap of trixie failed: " + " / ".join(said[-2:]))
        with open(os.path.join(part, ".complete"), "w", encoding="ascii"):
            pass
        os.rename(part, root)

    def start(self, net: Net) -> Program | None:
        # HAProxy sees only the chroot, so its configuration has to be in there.
        inside = f"/tmp/bench-{os.getpid()}.conf"
        path = self.options.trixie + inside
        with open(path, "w", encoding="ascii") as conf:
            conf.write(self.text)
        try:
            proc = net.start(self.role, [*self.command, inside], self.key)
            self.await_ready(net, proc)
        finally:
            os.unlink(path)
        return proc


# `option splice-auto` is a heuristic. With it, HAProxy 2.6 does not splice bulk data: it stays with
# recv and send, at a third of the rate. Users who know that their connections carry bulk data can
# force splicing. For small messages that costs a quarter of the rate, so only the bulk workloads
# are measured with these options.
FORCED = ["option splice-request", "option splice-response"]


class HaproxyForced(Haproxy):
    title = "HAProxy 2.6, splice forced"
    splice = FORCED
    bulk_only = True


class HaproxyTrixieForced(HaproxyTrixie):
    title = "HAProxy 3.0, splice forced"
    splice = FORCED
    bulk_only = True


def debian_mirror() -> str:
    """Returns the URL of the Debian archive that apt uses on this machine."""
    done = subprocess.run(["apt-get", "indextargets", "--format", "$(REPO_URI)",
                           "Created-By: Packages", "Origin: Debian", "Label: Debian"],
                          capture_output=True, text=True, check=False)
    found = done.stdout.split()
    if not found:
        raise Unavailable("apt knows no Debian mirror on this machine (apt-get update?)")
    return found[0]


def apt_proxy() -> dict[str, str]:
    """
    Returns apt's proxy as an environment variable for debootstrap, which does not read apt's
    configuration.
    """
    done = subprocess.run(["apt-config", "shell", "proxy", "Acquire::http::Proxy"],
                          capture_output=True, text=True, check=False)
    value = done.stdout.strip().partition("=")[2].strip("'")
    return {"http_proxy": value} if value and value != "DIRECT" else {}


class Nginx(Peer):
    title = "nginx stream"
    module = "/usr/lib/nginx/modules/ngx_stream_module.so"
    log = """
    log_format line '$time_iso8601 $remote_addr:$remote_port $upstream_addr $status '
                    '$bytes_received $bytes_sent $session_time $upstream_connect_time';
    access_log /dev/stdout line buffer=64k flush=1s;"""

    def prepare(self) -> None:
        if not os.path.exists(self.module):
            raise Unavailable("nginx has no stream module (Debian package libnginx-mod-stream)")
        self.version = first_line([need("nginx", "nginx"), "-v"])
        self.text = self.config()

    def preamble(self) -> str:
        return f"""load_module {self.module};
user root;
daemon off;
pid {NGINX_PID};
worker_processes {self.options.workers};
worker_rlimit_nofile 20000;
error_log stderr crit;
events {{
    worker_connections {2 * MAXCONN};
}}
"""

    def config(self) -> str:
        servers = "".join(f"""
    server {{
        listen {bench_net.LB_ADDR}:{listen} reuseport;
        proxy_pass {bench_net.BACKEND_ADDR}:{port};
    }}""" for listen, port in SERVICES.values())
        return f"""{self.preamble()}stream {{{self.log}
    tcp_nodelay on;
    proxy_connect_timeout 5s;
    proxy_timeout 10m;{servers}
}}
"""

    def start(self, net: Net) -> Program | None:
        proc = start_nginx(net, bench_net.LB, self.key, self.text)
        self.await_ready(net, proc)
        return proc


def start_nginx(net: Net, role: str, label: str, text: str) -> Program:
    """
    Starts nginx with a prefix of its own, so that it shares no pid file or relative path with
    another nginx.
    """
    prefix = os.path.join(os.path.abspath(net.run_dir), label)
    os.makedirs(prefix, exist_ok=True)
    path = os.path.join(prefix, "nginx.conf")
    with open(path, "w", encoding="ascii") as conf:
        conf.write(text)
    argv = [need("nginx", "nginx"), "-p", prefix, "-e", "stderr", "-c", path]
    return net.start(role, argv, label)


class Layer4Lb(Peer):
    ours = True

    def __init__(self, key: str, options: Namespace) -> None:
        super().__init__(key, options)
        self.title = "layer4-lb " + key
        self.chooses = key != "relay"

    def prepare(self) -> None:
        program = self.options.program
        if not os.access(program, os.X_OK):
            raise Unavailable(f"{program} is not built")
        self.command = [program, "--instance", f"bench-{os.getpid()}", "--config"]
        self.version = first_line([program, "--version"])
        self.text = self.config()

    def config(self) -> str:
        rules = "".join(f"""
  - name: {name}
    listen: "{self.address}:{listen}"
    acceleration: {self.key}{self.added.in_rule}
    backends: {json.dumps([f"{addr}:{port}" for addr in self.backends])}"""
                        for name, (listen, port) in self.services.items())
        return f"""{self.added.top}workers: {self.options.workers}
access_log: stdout
admin:
  metrics: {METRICS}
rules:{rules}
"""

    def few_ports_text(self) -> str:
        # Grafts have a port range of their own, and the daemon keeps the kernel from assigning
        # these ports. Where no rule uses grafts, it reserves none: all ports come from the kernel.
        first, last = bench_net.LB_PORTS
        return self.text + f"graft: {{port_min: {first}, port_max: {last}}}\n"

    def await_ready(self, net: Net, proc: Program) -> None:
        net.await_listen(proc, [listen for listen, _ in self.services.values()], word="ready")

    def metrics(self, net: Net) -> str:
        # The kernel may have no port to assign: see few_ports_text().
        return net.run(self.role, ["curl", "-fsS", "--local-port", "30000-30999",
                                   f"http://{METRICS}/metrics"], 10)

    def carriers(self, net: Net) -> dict[str, float]:
        """
        Returns the payload bytes that each forwarding path has carried. A connection may fall back
        to `relay` for good reasons. The report must show that, or a figure of `relay` could pass
        for one of `sockmap`.
        """
        found: dict[str, float] = {}
        for line in self.metrics(net).splitlines():
            match = re.match(r'l4lb_carrier_bytes_total\{.*carrier="(\w+)".*\} (\S+)', line)
            if match:
                found[match[1]] = found.get(match[1], 0) + float(match[2])
        if not found:
            raise RuntimeError("layer4-lb's metrics do not say what carried the bytes")
        return found


PEERS: dict[str, type[Peer]] = {
    "direct": Direct,
    "nft": Nft,
    "masquerade": Masquerade,
    "haproxy26": Haproxy,
    "haproxy30": HaproxyTrixie,
    "haproxy26s": HaproxyForced,
    "haproxy30s": HaproxyTrixieForced,
    "nginx": Nginx,
    "relay": Layer4Lb,
    "sockmap": Layer4Lb,
    "graft": Layer4Lb,
    "nat": Layer4Lb,
    "auto": Layer4Lb,
}


def start_http(net: Net, workers: int, label: str = "backend",
               port: int = SERVICES["http"][1]) -> Program:
    """Starts nginx as the HTTP backend and waits until it listens."""
    proc = start_nginx(net, bench_net.BACKEND, label, backend_http(workers, port))
    net.await_listen(proc, [port])
    return proc


def backend_http(workers: int, port: int, listen: str = "", first: str = "") -> str:
    """
    Returns the configuration of the HTTP backend: a small static answer, and connections that stay
    open. <listen> has further options of the listener, and <first> runs before each answer.
    """
    return f"""user root;
daemon off;
pid {NGINX_PID};
worker_processes {workers};
worker_rlimit_nofile 20000;
error_log stderr crit;
events {{
    worker_connections 8192;
}}
http {{
    access_log off;
    tcp_nodelay on;
    keepalive_requests 1000000000;
    keepalive_timeout 10m;
    server {{
        listen {bench_net.BACKEND_ADDR}:{port} reuseport backlog=16384{listen};
        location / {{{first}
            default_type text/plain;
            return 200 "{'layer4-lb ' * 12}";
        }}
    }}
}}
"""
