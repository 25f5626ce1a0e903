# SPDX-License-Identifier: MIT
"""
Real programs through the samples for UDP: NSD and dig, ngtcp2, wireguard-go, rsyslog and
FreeRADIUS. Each runs on every path, with checksums verified, and on one host with the sample as it
is.
"""
import contextlib
import itertools
import random
import re
import select
import shutil
import signal
import time

import pytest
import yaml

from lbtest import udp
from lbtest.net import BACKEND, CLIENT, LB_ADDR
from lbtest.process import run, wait_until
from lbtest.udp_programs import (LARGE, ONE_HOST, SECONDS, TUNNEL, Site, Tunnel,
                                 check_download_by_http3, dig, start_nsd)
from lbtest.udp_wire import every_icmp_error


@pytest.fixture(params=[*udp.PATHS, ONE_HOST])
def site(request, ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        made = Site(request.param, folder, stack)
        yield made
        if made.daemon:
            made.daemon.stop(40)


# --- DNS -----------------------------------------------------------------------------------------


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
    # By default a host refuses only six in a row, and a busy daemon may eject it after the seventh.
    with every_icmp_error(site.net, site.servers):
        assert dig(site, "+short", *["ns.example.org"] * 8).split() == [site.hosts[1]] * 8
    wait_until(lambda: d.metric("l4lb_backend_health_status", rule="dns-udp") == 1, 20,
               "the check has noticed", every=0.1)


# --- HTTP/3 --------------------------------------------------------------------------------------


@pytest.mark.parametrize("moves", [False, True], ids=["one_port", "changed_port"])
def test_a_download_by_http3_arrives_whole_beside_tcp(site, moves):
    check_download_by_http3(site, moves)


# --- WireGuard -----------------------------------------------------------------------------------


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
    always ok {{
        rcode = ok
    }}
}}
server default {{
    listen {{
        type = auth
        ipaddr = {host}
        port = 9812
    }}
    listen {{
        type = acct
        ipaddr = {host}
        port = 9813
    }}
    accounting {{
        ok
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
    site.run("radclient", "-r", 1, "-t", SECONDS, "-d", home, site.front, "acct", "sample",
             stdin="User-Name = someone\nAcct-Status-Type = Start\n")
    assert d.wait_flows(1, "accounting")[0]["backend"] == f"{servers.pop()}:9813"
    assert {flow["reason"] for flow in d.wait_flows(8, "radius")} == {"done"}
    site.assert_reassembled(BACKEND)
    site.assert_reassembled(CLIENT)
    site.assert_path("radius")
