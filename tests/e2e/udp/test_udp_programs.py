# SPDX-License-Identifier: MIT
"""
Real programs through the samples for UDP: NSD and dig, ngtcp2, wireguard-go, rsyslog and
FreeRADIUS. Each runs on every path, with checksums verified, and on one host with the sample as it
is.
"""
import contextlib
import itertools
import os
import random
import re
import select
import shutil
import signal
import socket
import time
from pathlib import Path

import pytest
import yaml

from lbtest import udp
from lbtest.certs import Authority
from lbtest.daemon import Daemon
from lbtest.net import BACKEND, CLIENT, LB, LB_ADDR, Net
from lbtest.process import PATIENCE, ROOT, run, wait_until

ONE_HOST = "one_host"
# Of the first and the second backend, in place of 127.0.0.1 and 127.0.0.2 of the samples.
HOSTS = ["10.81.1.11", "10.81.1.12"]
SECONDS = 10 * PATIENCE  # the time limit of clients
_numbers = itertools.count()


class Site:
    """Client, load balancer and servers: in three namespaces, or with ONE_HOST in one."""

    def __init__(self, path, folder, stack, net=None):
        self.path, self.folder, self.stack = path, folder, stack
        self.net, self.daemon = net or Net(f"p{next(_numbers)}"), None
        stack.callback(self.net.close)
        if path == ONE_HOST:
            self.client, self.servers = LB, LB
            self.front, self.hosts = "127.0.0.1", ["127.0.0.1", "127.0.0.2"]
            return
        self.client, self.servers = CLIENT, BACKEND
        self.front, self.hosts = LB_ADDR[4], HOSTS
        for host in HOSTS:
            self.net.ip(BACKEND, f"addr add {host}/24 dev eth0")
        stack.enter_context(udp.real_checksums(self.net))

    def spawn(self, side, name, *command):
        process = self.net.start(side, f"{name}.{next(_numbers)}", command, self.folder)

        def end():
            # SIGTERM lets a server end its children and remove its files.
            process.signal(signal.SIGTERM)
            with contextlib.suppress(AssertionError):
                process.wait(10)
            process.kill()
        self.stack.callback(end)
        return process

    def serve(self, name, address, *command):
        """Starts a server, and waits until it has the UDP socket of <address>."""
        process = self.spawn(self.servers, name, *command)

        def bound():
            assert process.alive(), process.stdout + process.stderr
            return run(*self.net.inside(self.servers), "ss", "-Hlun", "src", address).stdout
        wait_until(bound, 20, f"{name} listens", every=0.05)
        return process

    def listen(self, host, port):
        """A server's TCP socket, which is enough for health checks."""
        return self.stack.enter_context(
            self.net.call(self.servers, socket.create_server, (host, port)))

    def balance(self, sample, **keys):
        """Starts the load balancer with a sample. <keys> replace those of its first rule."""
        text = (ROOT / "samples" / sample).read_text()
        for own, host in zip(("127.0.0.1", "127.0.0.2"), self.hosts):
            text = text.replace(own, host)
        config = yaml.safe_load(text)
        if self.path != ONE_HOST:
            config["acceleration"] = self.path
        config["rules"][0].update(keys)
        return self._start(config)

    def _start(self, config):
        self.daemon = Daemon(self.net, self.folder, config)
        self.stack.callback(self.daemon.kill)
        return self.daemon.start()

    def run(self, *command, **options):
        """The output of a client's program."""
        return run(*self.net.inside(self.client), *command, seconds=60, **options).stdout

    def assert_reassembled(self, side):
        """Fragments have reached <side>. The loopback interface needs none."""
        told = run(*self.net.inside(side), "nstat", "-asz", "IpReasmOKs").stdout
        assert self.path == ONE_HOST or int(told.split()[2])

    def assert_path(self, rule):
        """Flows of <rule>, open or ended, are on the path of this test."""
        wanted = {udp.RELAY: {udp.RELAY}, udp.GRAFT: {udp.GRAFT},
                  udp.NAT: {udp.GRAFT, udp.NAT}}.get(self.path)

        def carriers():
            flows = self.daemon.flows(rule) + self.daemon.live_flows("--rule", rule)
            return {flow["carrier"] for flow in flows}
        wait_until(lambda: carriers() & wanted if wanted else carriers(), 5,
                   lambda: f"a flow is on {wanted}, not only on {carriers()}", every=0.1)

    def assert_bulk_path(self, rule):
        """The kernel's counters agree: only on relay have sockets read most of the datagrams."""
        self.assert_path(rule)
        balancer, client = (udp.counter(self.net, side, "InDatagrams") for side in (LB, CLIENT))
        if self.path != ONE_HOST:
            assert (balancer > client / 2) == (self.path == udp.RELAY), (balancer, client)


@pytest.fixture(params=[*udp.PATHS, ONE_HOST])
def site(request, ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        made = Site(request.param, folder, stack)
        yield made
        if made.daemon:
            made.daemon.stop(40)


# --- DNS -----------------------------------------------------------------------------------------

NSD = """
server:
    ip-address: {host}@9053
    username: ""
    zonesdir: "{home}"
    database: ""
    pidfile: ""
    zonelistfile: "zones"
    xfrdfile: ""
    xfrdir: "{home}"
    ipv4-edns-size: 4096
    rrl-ratelimit: 0
remote-control:
    control-enable: no
zone:
    name: example.org
    zonefile: zone
"""
LARGE = [f'"{n:03}{"x" * 240}"' for n in range(14)]  # an answer of three fragments


def start_nsd(site, host):
    home = site.folder / f"nsd-{host}"
    home.mkdir()
    (home / "nsd.conf").write_text(NSD.format(host=host, home=home))
    (home / "zone").write_text("\n".join([
        "$TTL 60", "@ SOA ns admin 1 60 60 60 60", "@ NS ns", f"ns A {host}",
        *(f"large TXT {text}" for text in LARGE), ""]))
    server = site.serve("nsd", f"{host}:9053", "nsd", "-d", "-c", home / "nsd.conf")
    wait_until(lambda: "nsd started" in server.stderr, 20, lambda: server.stderr)
    return server


def dig(site, *words, server=None):
    """Asks once, so that a lost datagram fails the test."""
    return site.run("dig", "-r", f"@{server or site.front}", "+tries=1", f"+timeout={SECONDS}",
                    *words)


def test_dig_gets_small_truncated_and_fragmented_answers_from_nsd(site):
    for host in site.hosts:
        start_nsd(site, host)
    d = site.balance("dns.yaml")
    for transport in ("+notcp", "+tcp"):
        answers = dig(site, "+short", transport, *["ns.example.org"] * 24).split()
        assert len(answers) == 24 and set(answers) == set(site.hosts)
    assert {flow["reason"] for flow in d.wait_flows(24, "dns-udp")} == {"done"}
    site.assert_path("dns-udp")
    ipv6 = "::1" if site.path == ONE_HOST else LB_ADDR[6]
    assert dig(site, "+short", "ns.example.org", server=ipv6).strip() in site.hosts

    truncated = dig(site, "+bufsize=1232", "large.example.org", "TXT")
    assert "Truncated, retrying in TCP mode" in truncated and "(TCP)" in truncated
    fragmented = dig(site, "+bufsize=4096", "large.example.org", "TXT")
    assert "Truncated" not in fragmented and "(UDP)" in fragmented
    for answer in (truncated, fragmented):
        assert sorted(re.findall(r'TXT\s+(".*")', answer)) == LARGE
    site.assert_reassembled(CLIENT)


def test_no_question_is_lost_when_a_name_server_stops(site):
    first, _ = [start_nsd(site, host) for host in site.hosts]
    d = site.balance("dns.yaml")
    first.signal(signal.SIGTERM)
    first.wait(10)
    wait_until(lambda: not run(*site.net.inside(site.servers), "ss", "-Hlun", "src",
                               site.hosts[0]).stdout, 10, "its children have ended", every=0.05)
    assert dig(site, "+short", *["ns.example.org"] * 8).split() == [site.hosts[1]] * 8
    wait_until(lambda: d.metric("l4lb_backend_health_status", rule="dns-udp") == 1, 20,
               "the check has noticed", every=0.1)


# --- HTTP/3 --------------------------------------------------------------------------------------


@pytest.mark.parametrize("moves", [False, True], ids=["one_port", "changed_port"])
def test_a_download_by_http3_arrives_whole_beside_tcp(site, moves):
    content = random.Random(3).randbytes(10_000_000)
    pair = Authority(site.folder).issue("www.example.org")
    served, fetched = site.folder / "served", site.folder / "fetched"
    served.mkdir()
    fetched.mkdir()
    (served / "file").write_bytes(content)
    for host in site.hosts:
        site.serve("gtlsserver", f"{host}:9443", "gtlsserver", "-q", "-d", served, host, 9443,
                   pair.key, pair.cert)
        site.spawn(site.servers, "socat", "socat", f"TCP-LISTEN:9443,bind={host},fork",
                   f"SYSTEM:echo {host}")
    wait_until(lambda: len(run(*site.net.inside(site.servers), "ss", "-Hltn", "sport", "9443")
                           .stdout.splitlines()) == 2, 10, "the TCP servers listen", every=0.05)
    d = site.balance("http3.yaml")
    # The request waits, so that the client moves first however quick the download is.
    move = ["--change-local-addr=100ms", "--delay-stream=300ms"] if moves else []
    site.run("gtlsclient", "-q", "--exit-on-all-streams-close", f"--download={fetched}", *move,
             site.front, 443, "https://www.example.org/file")
    assert (fetched / "file").read_bytes() == content, "the file differs"

    flows = d.live_flows("--rule", "http3")
    assert len({flow["client"] for flow in flows}) == 1 + moves, flows
    with site.net.call(site.client, socket.create_connection, (site.front, 443), SECONDS) as tcp:
        assert {flow["backend"] for flow in flows} == {f"{tcp.recv(99).decode().strip()}:9443"}
    site.assert_bulk_path("http3")


# --- WireGuard -----------------------------------------------------------------------------------

TUNNEL = {CLIENT: "10.82.0.2", BACKEND: "10.82.0.1"}


class Tunnel:
    """The client, and the gateway at the port of the sample's first backend."""

    def __init__(self, site):
        self.site, self.devices = site, {}
        self.keys = {side: run("wg", "genkey").stdout for side in TUNNEL}
        self.gateway = self.start(BACKEND, CLIENT, ["listen-port", 51821])
        self.start(CLIENT, BACKEND, of_peer=["endpoint", f"{site.front}:51820"])

    def wg(self, side, command, *words, **options):
        return run(*self.site.net.inside(side), "wg", command, self.devices[side], *words,
                   **options).stdout

    def start(self, side, other, own=(), of_peer=()):
        device = self.devices[side] = f"wg{os.getpid()}n{next(_numbers)}"
        process = self.site.spawn(side, "wireguard", "wireguard-go", "--foreground", device)
        wait_until(Path(f"/run/wireguard/{device}.sock").exists, 20, "wireguard-go is ready")
        self.wg(side, "set", "private-key", "/dev/stdin", *own,
                "peer", run("wg", "pubkey", stdin=self.keys[other]).stdout.strip(),
                "allowed-ips", TUNNEL[other], *of_peer, stdin=self.keys[side])
        self.site.net.ip(side, f"addr add {TUNNEL[side]}/24 dev {device}")
        self.site.net.ip(side, f"link set {device} up")
        return process

    def endpoint(self):
        """The client's address and port, as the gateway sees them."""
        return self.wg(BACKEND, "show", "endpoints").split()[1]


def transfer(sender, receiver):
    for seed in range(32):
        piece = random.Random(seed).randbytes(32768)
        sender.sendall(piece)
        with receiver.makefile("rb") as stream:
            assert stream.read(len(piece)) == piece


# On one host, the kernel would deliver the tunnel's traffic without the tunnel.
@pytest.mark.parametrize("site", udp.PATHS, indirect=True)
@pytest.mark.parametrize("pause", [2, pytest.param(30, marks=pytest.mark.long)])
def test_a_wireguard_tunnel_keeps_its_flow_across_a_pause_and_a_reload(site, pause):
    site.listen("0.0.0.0", 22)
    tunnel = Tunnel(site)
    d = site.balance("wireguard.yaml")
    listener = site.listen(TUNNEL[BACKEND], 7000)
    with site.net.connect(TUNNEL[BACKEND], 7000, SECONDS) as client, \
            listener.accept()[0] as gateway:
        gateway.settimeout(SECONDS)
        transfer(client, gateway)
        first = tunnel.endpoint()
        assert first.startswith("10.81.1.1:")
        time.sleep(pause)
        # The gateway sends first, which works only while the flow exists.
        transfer(gateway, client)
        config = yaml.safe_load(d.config.read_text())
        config["rules"][0]["backends"][1]["backup"] = False
        d.configure(config)
        d.ctl("reload")
        transfer(gateway, client)
        transfer(client, gateway)
    assert tunnel.endpoint() == first and not d.flows("wireguard")
    site.assert_bulk_path("wireguard")


@pytest.mark.long
@pytest.mark.parametrize("site", udp.PATHS[-1:], indirect=True)
def test_a_wireguard_client_moves_to_the_standby(site):
    service, _ = [site.listen(host, 22) for host in site.hosts]
    tunnel = Tunnel(site)
    site.balance("wireguard.yaml")
    with udp.open_socket(site.net, CLIENT, "0.0.0.0") as client, \
            udp.open_socket(site.net, BACKEND, "0.0.0.0", 7000) as server:
        def arrives():
            data = udp.unique()
            client.sendto(data, (TUNNEL[BACKEND], 7000))
            while select.select([server], [], [], 0.5)[0]:
                if server.recv(100) == data:
                    return True
            return False
        wait_until(arrives, 20, "the first gateway serves")
        service.close()
        tunnel.gateway.signal(signal.SIGTERM)
        tunnel.gateway.wait(10)
        tunnel.start(BACKEND, CLIENT, ["listen-port", 51822])
        wait_until(arrives, 60, "the standby serves")


# --- syslog --------------------------------------------------------------------------------------

RSYSLOG = """
module(load="imudp")
module(load="imtcp")
input(type="imudp" address="{host}" port="9514")
input(type="imtcp" address="{host}" port="9514")
template(name="text" type="string" string="%msg%\\n")
if $programname == "sample" then action(type="omfile" file="{file}" template="text")
"""


class Collector:
    def __init__(self, site, host):
        self.site, self.host, self.file = site, host, site.folder / f"messages-{host}"
        self.file.touch()
        self.process = self.start()

    def start(self):
        config = self.file.with_name(f"rsyslog-{self.host}.conf")
        config.write_text('global(net.enableDNS="off")' +
                          RSYSLOG.format(host=self.host, file=self.file))
        return self.site.serve("rsyslogd", f"{self.host}:9514", "rsyslogd", "-n", "-iNONE", "-f",
                               config)

    def numbers(self):
        return [int(line) for line in self.file.read_text().split("\n")[:-1]]


@pytest.mark.skipif(not shutil.which("rsyslogd"), reason="this host has another syslog daemon")
@pytest.mark.parametrize("per_datagram", [True, False], ids=["per_datagram", "per_sender"])
def test_a_syslog_stream_goes_on_when_its_collector_dies(site, per_datagram):
    collectors = [Collector(site, host) for host in site.hosts]
    # With this idle time, the test's own pauses do not end the sender's flow.
    per_sender = {"udp": {"answers": 0}, "timeouts": {"idle_ms": "1min"}}
    d = site.balance("syslog.yaml", **({} if per_datagram else per_sender))
    # One process, so all messages come from one port.
    logger = site.spawn(site.client, "logger", "logger", "--udp", "--server", site.front, "--port",
                        514, "--tag", "sample")
    numbers = itertools.count()

    def send():
        sent = set(itertools.islice(numbers, 20))
        logger.popen.stdin.write("".join(f"{n}\n" for n in sorted(sent)).encode())
        logger.popen.stdin.flush()
        return sent

    def shares():
        """Sends messages that must all arrive. Returns how many each collector has got."""
        sent = send()

        def arrived():
            found = [[n for n in c.numbers() if n in sent] for c in collectors]
            return sorted(sum(found, [])) == sorted(sent) and [len(part) for part in found]
        return wait_until(arrived, 10, f"each of {sorted(sent)} has arrived once")

    def stream_until(count):
        wait_until(lambda: send() and d.metric("l4lb_backend_health_status") == count, 20,
                   f"{count} collectors are up", every=0.1)

    before = shares()
    assert sorted(before) == ([10, 10] if per_datagram else [0, 20])
    if not per_datagram:
        shares()
        site.assert_path("syslog")
    dead = before.index(max(before))
    collectors[dead].process.kill()
    stream_until(1)
    assert shares()[dead] == 0
    collectors[dead].start()
    stream_until(2)
    assert shares()[dead] == (10 if per_datagram else 0)


# --- RADIUS --------------------------------------------------------------------------------------

# The server accepts everyone, and returns the attributes Class together with its own address.
RADIUSD = """
libdir = /usr/lib/freeradius
run_dir = {home}
logdir = {home}
client balancer {{
    ipaddr = {client}
    secret = sample
}}
modules {{
}}
server default {{
    listen {{
        type = auth
        ipaddr = {host}
        port = 9812
    }}
    authorize {{
        update {{
            &control:Auth-Type := Accept
            &reply:Reply-Message := "{host}"
            &reply:Class += &request:Class[*]
        }}
    }}
}}
"""


def test_fragmented_radius_packets_of_a_client_reach_one_server(site):
    for host in site.hosts:
        home = site.folder / f"radius-{host}"
        home.mkdir()
        (home / "radiusd.conf").write_text(RADIUSD.format(
            home=home, host=host, client="127.0.0.1" if site.path == ONE_HOST else "10.81.1.1"))
        site.serve("freeradius", f"{host}:9812", "freeradius", "-f", "-l", "stdout", "-d", home)
    d = site.balance("radius.yaml")
    servers = set()
    # Each run has another port. The large packets have three fragments, as with certificates.
    for count in (1, 14) * 4:
        values = [random.Random(n).randbytes(250).hex() for n in range(count)]
        request = "User-Name = someone\nMessage-Authenticator = 0x00\n" + "".join(
            f"Class += 0x{value}\n" for value in values)
        said = site.run("radclient", "-x", "-r", 1, "-t", SECONDS, "-d", home, site.front, "auth",
                        "sample", stdin=request)
        answer = said.partition("Received Access-Accept")[2]
        assert re.findall(r"Class = 0x(\w+)", answer) == values
        servers.update(re.findall(r'Reply-Message = "(.*)"', answer))
    assert len(servers) == 1
    assert {flow["reason"] for flow in d.wait_flows(8, "radius")} == {"done"}
    site.assert_reassembled(BACKEND)
    site.assert_reassembled(CLIENT)
    site.assert_path("radius")
