# SPDX-License-Identifier: MIT
"""
Configures and starts the load balancers that are compared. All keep their defaults, except that
they write a line for each connection to a file. None has health checks.
"""

import contextlib
import json
import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterator

import bench_net
import bench_tools
from bench_net import LB, Program
from bench_site import Site
from bench_tools import Unavailable
from bench_workloads import Workload

SERVER_NAME = "shop.example"  # as in tests/bench/load/flow.c
CONNECTIONS_MAX = 7000  # for HAProxy and nginx; they then need fewer than 20,000 descriptors
NGINX_MODULES = [f"/usr/{lib}/nginx/modules/ngx_stream_module.so" for lib in ("lib", "lib64")]
# The daemon would reserve its ports in a sysctl. This hides all sysctls from its writes.
READ_ONLY_SYSCTLS = ["unshare", "--mount", "sh", "-ec",
                     'mount -o bind,ro /proc/sys /proc/sys; exec "$@"', "sh"]


def version(command: list[str]) -> str:
    """Returns the first two numbers of what a command prints, such as 3.0."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    said = done.stdout + done.stderr
    if done.returncode or not (found := re.search(r"\d+\.\d+", said)):
        raise Unavailable(f"`{' '.join(command)}` prints no version: {said.strip()[-200:]}")
    return found[0]


def in_folder(site: Site, name: str) -> str:
    return os.path.join(site.net.run_dir, name)


def write(site: Site, name: str, text: str) -> str:
    with open(in_folder(site, name), "w", encoding="utf-8") as file:
        file.write(text)
    return in_folder(site, name)


def certificate(site: Site) -> str:
    """Returns a new file with a certificate and its ECDSA P-256 key."""
    return write(site, "site.pem", bench_net.must([
        bench_tools.need("openssl", "openssl"), "req", "-x509", "-nodes", "-newkey", "ec",
        "-pkeyopt", "ec_paramgen_curve:P-256", "-subj", f"/CN={SERVER_NAME}", "-keyout", "-"]))


class Contestant:
    """A load balancer. With 0 `workers`, it chooses the number of its threads itself."""
    title: str
    workers: int

    def running(self, site: Site, workload: Workload) -> contextlib.AbstractContextManager[Program]:
        """Starts the program, waits until it listens, and stops it afterwards."""
        raise NotImplementedError

    def paths(self, site: Site, skip: int) -> Counter[str]:
        """After the stop, counts the flows by forwarding path, except for the first <skip>."""
        return Counter()

    def warnings(self, proc: Program) -> list[str]:
        return []


class Haproxy(Contestant):
    def __init__(self, command: list[str], workers: int) -> None:
        self.command = [bench_tools.need(command[0], "haproxy"), *command[1:]]
        self.title = "HAProxy " + version([*self.command, "-v"])
        self.workers = workers

    def config(self, site: Site, workload: Workload) -> str:
        bind, options = site.listener, []
        if workload.protocol == "sni":
            options += ["tcp-request inspect-delay 5s",
                        "tcp-request content accept if { req.ssl_hello_type 1 }",
                        f"use_backend servers if {{ req.ssl_sni -i {SERVER_NAME} }}"]
        if workload.protocol == "proxy":
            bind += " accept-proxy"
        if workload.protocol == "tls":
            bind += f" ssl crt {certificate(site)}"
        if workload.traffic == "bulk":
            options += ["option splice-auto"]
        sections = {
            "global": [f"maxconn {CONNECTIONS_MAX}", "log stdout format raw local0",
                       *([f"nbthread {self.workers}"] if self.workers else [])],
            "defaults": ["mode tcp", "timeout connect 5s", "timeout client 10m",
                         "timeout server 10m"],
            "frontend clients": [f"bind {bind}", "log global", "option tcplog", *options,
                                 "default_backend servers"],
            "backend servers": ["balance roundrobin", *(
                f"server s{number} {backend}"
                for number, backend in enumerate(site.backends(workload.backends)))]}
        return "".join("\n    ".join([name, *lines]) + "\n" for name, lines in sections.items())

    @contextlib.contextmanager
    def running(self, site: Site, workload: Workload) -> Iterator[Program]:
        path = write(site, "haproxy.cfg", self.config(site, workload))
        proc = site.net.start(LB, [*self.command, "-db", "-f", path], "haproxy")
        site.net.await_listen(proc, [site.port])
        yield proc
        site.net.remove(proc)


class Nginx(Contestant):
    """The reference for UDP, which HAProxy does not balance."""

    def __init__(self, workers: int) -> None:
        program = bench_tools.need("nginx", "nginx")
        self.title, self.workers = "nginx " + version([program, "-v"]), workers
        self.modules = [path for path in NGINX_MODULES if os.path.exists(path)][:1]
        built = subprocess.run([program, "-V"], capture_output=True, text=True, check=False).stderr
        if not self.modules and "--with-stream" not in built.split():
            raise Unavailable("nginx has no stream module (Debian package libnginx-mod-stream)")

    def config(self, site: Site, workload: Workload) -> str:
        return f"""{"".join(f"load_module {path};" for path in self.modules)}
daemon off;
pid nginx.pid;
error_log stderr error;
worker_processes {self.workers or "auto"};
events {{ worker_connections {2 * CONNECTIONS_MAX}; }}
stream {{
    log_format line '$time_iso8601 $remote_addr:$remote_port $upstream_addr $status '
                    '$bytes_received $bytes_sent $session_time';
    access_log access.log line buffer=64k;
    upstream servers {{ {" ".join(f"server {to};" for to in site.backends(workload.backends))} }}
    server {{
        listen {site.listener} udp reuseport;
        listen {site.listener};  # only shows that nginx has started
        proxy_pass servers;
        proxy_responses 1;
    }}
}}
"""

    @contextlib.contextmanager
    def running(self, site: Site, workload: Workload) -> Iterator[Program]:
        proc = bench_tools.start_nginx(site.net, LB, "nginx", self.config(site, workload))
        site.net.await_listen(proc, [site.port])
        yield proc
        site.net.remove(proc)


class Layer4Lb(Contestant):
    def __init__(self, program: str, acceleration: str, workers: int, title: str) -> None:
        if not os.access(program, os.X_OK):
            raise Unavailable(f"{program} is not built")
        self.program, self.acceleration = os.path.abspath(program), acceleration
        self.title, self.workers = title, workers

    def config(self, site: Site, workload: Workload) -> str:
        backends = site.backends(workload.backends)
        rule: dict[str, object] = {"name": "bench", "listen": site.listener, "backends": backends,
                                   "timeouts": {"drain_ms": 0}}
        if workload.protocol == "sni":
            rule["sni"] = [{"names": [SERVER_NAME], "backends": backends}]
        if workload.protocol == "proxy":
            rule["accept_proxy_protocol"] = ["0.0.0.0/0", "::/0"]
        if workload.protocol == "tls":
            pem = certificate(site)
            rule["tls"] = {"enabled": True, "cert": pem, "key": pem}
        if workload.is_udp:
            rule |= {"protocol": "udp", "udp": {"answers": 1}}
        config: dict[str, object] = {
            "acceleration": self.acceleration, "access_log": in_folder(site, "access.log"),
            "admin": {"socket": "off", "state_file": "off"}, "rules": [rule]}
        if self.workers:
            config["workers"] = self.workers
        return json.dumps(config, indent=1)

    @contextlib.contextmanager
    def running(self, site: Site, workload: Workload) -> Iterator[Program]:
        command = [*READ_ONLY_SYSCTLS, self.program, "--instance",
                   f"bench-{os.getpid()}-{site.slot}"]
        path = write(site, "lb.yaml", self.config(site, workload))
        proc = site.net.start(LB, [*command, "--config", path], "layer4-lb")
        try:
            site.net.await_listen(proc, [], word="ready")
            yield proc
        finally:
            site.net.remove(proc)
            if proc.returncode < 0:  # only a clean stop removes the BPF programs
                site.net.run(LB, [*command, "--unload"], 30)

    def paths(self, site: Site, skip: int) -> Counter[str]:
        with open(in_folder(site, "access.log"), encoding="utf-8") as log:
            return Counter(re.findall(r" carrier=(\w+)", log.read())[skip:])

    def warnings(self, proc: Program) -> list[str]:
        with open(proc.log_path, encoding="utf-8", errors="replace") as log:
            return re.findall(r"^(?:\S+ )?(?:warn|error)\w* +(.*)", log.read(), re.M)
