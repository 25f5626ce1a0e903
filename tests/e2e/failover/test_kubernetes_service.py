# SPDX-License-Identifier: MIT
"""
Backends given as Kubernetes services: dnsmasq has the records that the cluster's DNS has for a
headless service, and the endpoints come and go.
"""
import json
import shutil
import signal

import pytest

from lbtest import dns, lane as lanes
from lbtest import udp as udps
from lbtest.backends import Backend
from lbtest.daemon import NO_LEASE, rule
from lbtest.net import LB, LB_ADDR
from lbtest.process import run, wait_until

LISTEN, BACK = 7270, 8270
ADDRS = [f"10.81.79.{i}" for i in range(1, 4)]
DOMAIN = "k8s.test"
SERVICE = f"web.shop.svc.{DOMAIN}"
# As in a pod with the DNS policy ClusterFirst.
RESOLV = (f"nameserver {dns.SERVER}\nsearch default.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}\n"
          "options ndots:5 timeout:1 attempts:1\n")


def says_address(conn, stop):
    conn.sendall(conn.getsockname()[0].encode())
    conn.recv(1)


class ClusterDns:
    """The endpoints of the service `web` in the namespace `shop`, whose port is named `http`."""

    def __init__(self, net, folder):
        self.hosts = folder / "endpoints"
        self.set()
        self.process = net.start(LB, "cluster-dns", [
            "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
            f"--addn-hosts={self.hosts}", f"--listen-address={dns.SERVER}", "--bind-interfaces",
            f"--local=/{DOMAIN}/", "--local-ttl=30", "--user=root", "--pid-file=",
            f"--srv-host=_http._udp.{SERVICE},{self.host(ADDRS[0])},{udps.BACK}",
            *(f"--srv-host=_http._tcp.{SERVICE},{self.host(a)},{BACK}" for a in ADDRS)], folder)
        wait_until(lambda: ":53 " in run(*net.inside(LB), "ss", "-Hlun").stdout, 5, "DNS listens")

    @staticmethod
    def host(addr):
        return f"{addr.replace('.', '-')}.{SERVICE}"

    def set(self, *endpoints, family6=False):
        lines = [f"{a} {SERVICE} {self.host(a)}\n" for a in endpoints]
        if family6:
            lines.append(f"fd81:79::1 {SERVICE}\n")
        self.hosts.write_text("".join(lines))
        if hasattr(self, "process"):
            self.process.signal(signal.SIGHUP)


@pytest.fixture
def cluster(net, folder):
    if not shutil.which("dnsmasq"):
        pytest.skip("dnsmasq is not installed")
    with dns.addresses(net, *ADDRS):
        backends = [Backend(net, BACK, says_address, a) for a in ADDRS]
        served = ClusterDns(net, folder)
        yield served
        served.process.kill()
        for backend in backends:
            backend.close()


def config(service, **resolve):
    resolve = {"required": False, **resolve}
    return {"rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [{"service": service}], resolve=resolve,
                           acceleration="relay")]}


def served_by(net):
    """The addresses that serve twelve connections; empty: all were refused."""
    found = set()
    for _ in range(12):
        try:
            with net.connect(LB_ADDR[4], LISTEN) as conn:
                found.add(conn.recv(64).decode())
        except ConnectionError:
            pass
    return found - {""}


def wait_served(net, *addrs):
    wait_until(lambda: served_by(net) == set(addrs), 15,
               lambda: f"{addrs} serve; it is {served_by(net)}", 0.1)


@pytest.mark.parametrize("port", [BACK, "http"])
def test_endpoints_of_a_service_come_and_go(net, folder, daemon, cluster, port):
    cluster.set(ADDRS[0])
    with daemon(config(f"shop/web:{port}"), wrap=dns.wrap(folder, RESOLV)) as d:
        wait_served(net, ADDRS[0])
        cluster.set(*ADDRS)
        wait_served(net, *ADDRS)
        cluster.set()
        wait_served(net)
        assert d.count_log(rf"backend shop/web:{port} has no endpoint now")
        cluster.set(ADDRS[1])
        wait_served(net, ADDRS[1])
        # Without an answer, the last endpoints stay.
        cluster.process.kill()
        wait_until(lambda: d.count_log("cannot be looked up: .*it stays as it was"), 15, "a loss")
        wait_served(net, ADDRS[1])


@pytest.mark.parametrize("path, form", [("relay", "text"), ("sockmap", "json"), ("graft", "text"),
                                        ("nat", "json")])
def test_the_log_names_the_endpoint_on_every_path(net, folder, daemon, cluster, path, form):
    """A short flow and a long one, which the kernel's paths log from different places."""
    cluster.set(*ADDRS)
    keys = config("shop/web:http", required=True)
    keys["rules"][0]["acceleration"] = path
    log = folder / "flows"
    with daemon({**keys, "graft": {"max_flows": 4096, **NO_LEASE},
                 "access_log": {"path": str(log), "format": form}},
                wrap=dns.wrap(folder, RESOLV)) as d:
        lanes.skip_without(path, d)
        told = {}
        for stays in (False, True):
            with net.connect(LB_ADDR[4], LISTEN) as conn:
                told["%s:%d" % conn.getsockname()] = f"{conn.recv(64).decode()}:{BACK}"
                if stays:
                    wait_until(lambda: [f for f in d.live_flows()
                                        if f["carrier"] == path and f["age_ms"] > 1500], 10,
                               "the flow is on its path, and old")
        wait_until(lambda: log.read_text().count("\n") == 2, 10, "both flows are logged")
    lines = [json.loads(line) if form == "json" else dict(w.split("=") for w in line.split())
             for line in log.read_text().splitlines()]
    assert {f["client"]: f["server"] for f in lines} == told
    assert {f["backend"] for f in lines} == {"shop/web:http"} and lines[-1]["carrier"] == path


@pytest.mark.parametrize("udp_path", [udps.RELAY, udps.GRAFT])
def test_a_udp_rule_gets_the_services_port_for_udp(folder, cluster, udp):
    cluster.set(ADDRS[0])
    server = udp.server(addr=ADDRS[0])
    udp.start(udp.rule(back=[{"service": "shop/web:http"}], udp={"answers": 1}),
              wrap=dns.wrap(folder, RESOLV))
    client = udp.client()
    assert [client.ask()] == server.seen
    assert udp.line_of(client)["server"] == f"{ADDRS[0]}:{udps.BACK}"


def test_a_service_may_get_its_first_endpoint_after_the_start(net, folder, daemon, cluster):
    with daemon(config("shop/web:http"), wrap=dns.wrap(folder, RESOLV)) as d:
        assert d.count_log("backend shop/web:http has no endpoint yet")
        cluster.set(ADDRS[0])
        wait_served(net, ADDRS[0])


def test_the_configuration_may_name_the_domain_of_the_cluster(net, folder, daemon, cluster):
    cluster.set(ADDRS[2], family6=True)
    with daemon(config(f"shop/web:{BACK}", cluster_domain=DOMAIN, family="ipv4",
                       server=dns.SERVER), wrap=dns.wrap(folder)):
        wait_served(net, ADDRS[2])


def test_a_service_without_endpoints_is_a_clear_error_at_the_start(folder, daemon, cluster):
    d = daemon(config("shop/web:http", required=True), wrap=dns.wrap(folder, RESOLV)).spawn()
    assert d.process.wait(10) == 3
    assert d.count_log("shop/web:http.*the service has no endpoint"), d.log
    d.forget()
