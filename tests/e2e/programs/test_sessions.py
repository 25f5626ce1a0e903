# SPDX-License-Identifier: MIT
"""
The samples for FTP, TURN, OpenVPN, SIP and NetFlow, with two real servers and four clients. Nothing
is lost in a reload, in a restart, or while a server's check fails. Yet clients leave a server that
has really stopped. See lbtest/sessions.py.
"""
import contextlib
import ftplib
import itertools
import random
import re
import signal
import struct
import time
import wave

import pytest

from lbtest.certs import Authority
from lbtest.net import BACKEND
from lbtest.process import run, wait_until
from lbtest.sessions import (CLIENTS, FRONT, SERVERS, Echoes, SessionSite, steadily,
                             waiting_datagrams)
from lbtest.udp_programs import SECONDS


@pytest.fixture(params=["auto", "relay"])
def site(request, ready_to_test, folder):
    with contextlib.ExitStack() as stack:
        yield SessionSite(request.param, folder, stack)


def home_of(site, host):
    home = site.folder / host
    home.mkdir(exist_ok=True)
    return home


def wait_said(process, pattern):
    return wait_until(lambda: re.search(pattern, process.stdout), 60,
                      lambda: f"{pattern}\n{process.stdout[-3000:]}{process.stderr}", every=0.05)


# --- FTP -----------------------------------------------------------------------------------------

VSFTPD = """\
listen=YES
listen_address={host}
run_as_launching_user=YES
anonymous_enable=YES
anon_root={home}
anon_world_readable_only=NO
write_enable=YES
anon_upload_enable=YES
seccomp_sandbox=NO
pasv_address={front}
pasv_min_port=30000
pasv_max_port=31999
"""


class FtpClient:
    """One session uploads during the whole test. Another one fetches a file now and then."""

    def __init__(self, site, side):
        self.site, self.side, self.sent = site, side, bytearray()
        self.uploading, self.fetching = (site.net.call(side, self.log_in) for _ in range(2))
        self.upload = self.transfer(self.uploading, f"STOR from{side}")
        self.server = self.fetch()

    def log_in(self):
        session = ftplib.FTP(FRONT, "anonymous", timeout=3 * SECONDS)
        self.site.stack.callback(session.close)
        session.trust_server_pasv_ipv4_address = True
        session.voidcmd("TYPE I")
        return session

    def transfer(self, session, command):
        return self.site.stack.enter_context(
            self.site.net.call(self.side, session.transfercmd, command))

    def fetch(self):
        with self.transfer(self.fetching, "RETR name") as data, data.makefile() as stream:
            name = stream.read()
        self.fetching.voidresp()
        return name

    def send(self, seed):
        piece = random.Random(f"{self.side} {seed}").randbytes(4000)
        self.upload.sendall(piece)
        self.sent += piece


def start_ftp(site):
    servers = []
    for host in SERVERS:
        home = home_of(site, host)
        (home / "name").write_text(host)
        (home / "conf").write_text(VSFTPD.format(host=host, home=home, front=FRONT))
        servers.append(site.spawn(BACKEND, "vsftpd", "vsftpd", home / "conf"))
        site.wait_listening(f"{host}:21")
    site.run_sample("ftp", "tcp dport { 21, 30000-31999 }")
    return servers


def curl(site, side):
    """The server that a new session reaches."""
    return run(*site.net.inside(side), "curl", "-qsS", "--noproxy", "*",
               f"ftp://{FRONT}/name").stdout


def test_ftp_clients_leave_a_stopped_server(site):
    first, _ = start_ftp(site)
    assert {curl(site, side) for side in CLIENTS} == set(SERVERS)
    first.kill()
    assert {curl(site, side) for side in CLIENTS} == {SERVERS[1]}


def test_no_ftp_transfer_is_lost(site):
    start_ftp(site)
    clients = [FtpClient(site, side) for side in CLIENTS]
    assert {client.server for client in clients} == set(SERVERS)

    def work():
        for client in clients:
            # A new session must work, and must not take the open ones away from their server.
            assert curl(site, client.side) == client.server
            assert client.fetch() == client.server
    with steadily(lambda number: [client.send(number) for client in clients]):
        site.live_through_events(work, check_port=21)
        site.assert_paths("ftp-data")
    for client in clients:
        client.upload.close()
        client.uploading.voidresp()
        same = (site.folder / client.server / f"from{client.side}").read_bytes() == client.sent
        assert same and client.sent


# --- TURN ----------------------------------------------------------------------------------------


def test_no_call_through_turn_is_lost(site):
    peer, relays = "198.51.100.2", ["198.51.100.11", "198.51.100.12"]
    site.net.ip(BACKEND, *(f"addr add {address}/32 dev lo" for address in (peer, *relays)))
    site.serve("peer", f"{peer}:3480", "turnutils_peer", "-L", peer)
    for host, relay in zip(SERVERS, relays):
        home = home_of(site, host)
        site.serve("turnserver", f"{host}:3478", "turnserver", "-n", f"--listening-ip={host}",
                   f"--relay-ip={relay}", "--lt-cred-mech", "--user=caller:sample",
                   "--realm=example.org", "--no-tls", "--no-dtls", "--no-cli", "--relay-threads=1",
                   "--log-file=stdout", f"--pidfile={home}/pid", f"--db={home}/db")
        site.wait_listening(f"{host}:3478")
    site.run_sample("turn", "meta l4proto { tcp, udp } th dport 3478")
    echoes = Echoes(site, lambda _, payload: payload[0] >> 6 == 1)  # ChannelData

    def call(side, *options):
        return site.spawn(side, "uclient", "stdbuf", "-oL", "turnutils_uclient", "-c", "-u",
                          "caller", "-w", "sample", "-e", peer, "-n", 100000, "-z", 40, *options,
                          FRONT)
    for side in CLIENTS:
        call(side)
    by_tcp = call(min(CLIENTS), "-t")
    echoes.wait_streams(len(CLIENTS))
    site.live_through_events(lambda: echoes.assert_complete(echoes.streams()), check_port=3478)
    assert len(echoes.streams()) == len(CLIENTS)
    assert {flow["backend"] for flow in site.daemon.live_flows("--rule", "turn")} == \
        {f"{host}:3478" for host in SERVERS}
    site.assert_paths("turn")

    def count_by_tcp(what):
        return max(map(int, re.findall(rf"tot_{what}_msgs=(\d+)", by_tcp.stdout)), default=0)
    sent = count_by_tcp("send")
    wait_until(lambda: count_by_tcp("recv") > sent + 50, 30, lambda: by_tcp.stdout, every=0.1)


# --- OpenVPN -------------------------------------------------------------------------------------


def test_no_openvpn_tunnel_loses_a_packet(site):
    authority, secret = Authority(site.folder), site.folder / "tls-crypt"
    run("openvpn", "--genkey", "tls-crypt", secret)

    def openvpn(side, name, *options):
        pair = authority.issue(name, usage="serverAuth,clientAuth")
        return site.spawn(side, "openvpn", "openvpn", "--dev", "tun", "--disable-dco", "--verb", 3,
                          "--ca", authority.cert, "--cert", pair.cert, "--key", pair.key,
                          "--tls-crypt", secret, *options)
    ready = "Initialization Sequence Completed"
    for host in SERVERS:
        wait_said(openvpn(BACKEND, f"vpn{host[-2:]}.example.org", "--local", host, "--dh", "none",
                          "--server", f"10.8.{host[-2:]}.0", "255.255.255.0", "--topology",
                          "subnet", "--keepalive", 10, 60), ready)
    site.accept_checks()
    site.run_sample("openvpn", "udp dport 1194")
    clients = {side: openvpn(side, f"client{side}.example.org", "--client", "--nobind", "--remote",
                             FRONT) for side in CLIENTS}
    arrived, subnets = {}, set()  # the numbers that each end of each tunnel has got
    for side, client in clients.items():
        wait_said(client, ready)
        address, subnet = wait_said(client, r"ifconfig ((10\.8\.\d+)\.\d+)").groups()
        subnets.add(subnet)
        near, far = site.open(side), site.open(BACKEND)
        near.bind((address, 0))
        far.bind((f"{subnet}.1", 0))
        for end, other in (near, far), (far, near):
            end.connect(other.getsockname())
            arrived[end] = set()
    assert len(subnets) == len(SERVERS)
    sent = []

    def send(number):
        for end in arrived:
            end.send(b"%1200d" % number)
        sent.append(number)

    def work():
        wanted = set(range(len(sent) + 5))

        def missing():
            for end, numbers in arrived.items():
                numbers.update(int(data) for data, _ in waiting_datagrams(end))
            return [wanted - numbers for numbers in arrived.values()]
        wait_until(lambda: not any(missing()), 20, missing, every=0.05)
    with steadily(send):
        site.live_through_events(work, check_port=22)
        site.assert_paths("openvpn")
    assert all(client.stdout.count("TLS: Initial packet") == 1 for client in clients.values())


# --- SIP -----------------------------------------------------------------------------------------

SIP_OK = """SIP/2.0 200 OK
[last_Via:]
[last_From:]
[last_To:]{tag}
[last_Call-ID:]
[last_CSeq:]
Contact: <sip:echo@{front}>
Content-Length: [len]"""
# SIPp answers checks and calls. It sends RTP back, and its port for RTCP is closed.
SIPP = f"""<?xml version="1.0"?>
<scenario name="echo">
<recv request="OPTIONS" optional="true" next="last"/>
<recv request="INVITE"/>
<send><![CDATA[
{SIP_OK.format(tag=";tag=[call_number]", front=FRONT)}
Content-Type: application/sdp

v=0
o=echo 1 1 IN IP4 {FRONT}
s=-
c=IN IP4 {FRONT}
t=0 0
m=audio [media_port] RTP/AVP 0
]]></send>
<recv request="ACK"/>
<recv request="BYE"><action><log message="hung up"/></action></recv>
<label id="last"/>
<send><![CDATA[
{SIP_OK.format(tag="", front=FRONT)}

]]></send>
</scenario>
"""
BARESIP = """
sip_listen {address}:5060
net_interface eth0
dns_server 127.0.0.1:53
call_max_calls 16
audio_source aufile,{sound}
audio_player none,none
audio_alert none,none
module_path /usr/lib/baresip/modules
module g711.so
module aufile.so
module cons.so
cons_listen 127.0.0.1:5555
module_tmp account.so
module_app menu.so
"""
# The servers have different ports, so RTP that reaches the wrong one gets no echo.
RTP_PORTS = [10000, 19990]


def start_phone(site, side, sound):
    """Returns a socket that takes the phone's commands."""
    home = home_of(site, CLIENTS[side])
    (home / "config").write_text(BARESIP.format(address=CLIENTS[side], sound=sound))
    (home / "accounts").write_text(f"<sip:phone{side}@{FRONT}>;regint=0;ptime=60\n")
    wait_said(site.spawn(side, "baresip", "baresip", "-4", "-f", home), "baresip is ready")
    console = site.open(side)
    console.connect(("127.0.0.1", 5555))
    return console


class Telephony:
    def __init__(self, site):
        scenario, sound = site.folder / "echo.xml", site.folder / "sound.wav"
        scenario.write_text(SIPP)
        with wave.Wave_write(str(sound)) as file:
            file.setparams((1, 2, 8000, 0, "NONE", ""))
            file.writeframes(bytes(2 * 8000 * 30 * SECONDS))
        self.logs = [home_of(site, host) / "calls" for host in SERVERS]
        self.servers = [
            site.serve("sipp", f"{host}:{port}", "sipp", "-sf", scenario, "-i", host, "-p", 5060,
                       "-mi", host, "-mp", port, "-rtp_echo", "-nostdin", "-deadcall_wait", 0,
                       "-trace_logs", "-log_file", log)
            for host, port, log in zip(SERVERS, RTP_PORTS, self.logs)]
        site.run_sample("sip", "udp dport { 5060, 10000-20000 }")
        self.echoes = Echoes(site, lambda port, _: port in RTP_PORTS)
        self.phones = [start_phone(site, side, sound) for side in CLIENTS]

    def dial(self):
        """Each phone adds a call, whose RTP is a new flow. Returns the new streams."""
        before = self.echoes.streams()
        for phone in self.phones:
            phone.send(f"/dial sip:echo@{FRONT}\n".encode())
        self.echoes.wait_streams(len(before) + len(self.phones))
        return self.echoes.streams() - before

    def count_byes(self):
        return sum(log.read_text().count("hung up") for log in self.logs)


def test_no_sip_call_loses_its_rtp(site):
    sip, calls = Telephony(site), set()

    def work():
        calls.update(sip.dial())
        sip.echoes.assert_complete(calls)
    site.live_through_events(work, check_port=5060)
    site.assert_paths("rtp")
    servers = {(phone, port) for phone, _, port in calls}
    assert len(servers) == len(CLIENTS) and {port for _, port in servers} == set(RTP_PORTS)
    for phone in sip.phones:
        phone.send(b"/quit\n")
    wait_until(lambda: sip.count_byes() == len(calls), 20, "each call's server has got its BYE")


def test_phones_leave_a_stopped_server(site):
    sip = Telephony(site)
    assert {port for *_, port in sip.dial()} == set(RTP_PORTS)

    def have_moved():
        for phone in sip.phones:
            phone.send(f"/options sip:echo@{FRONT}\n".encode())
        flows = site.daemon.live_flows("--rule", "sip")
        return [flow["backend"] for flow in flows] == [SERVERS[1]] * len(CLIENTS)
    # No ICMP error tells of the end, and the phones go on sending their RTP.
    with site.net.nft(BACKEND, "chain c { type filter hook output priority 0; "
                               "ip protocol icmp drop; }"):
        sip.servers[0].kill()
        wait_until(have_moved, 90, "all phones have the second server", every=1)
    ended = [flow["client"] for flow in site.daemon.flows("sip")]
    assert len(ended) == len(set(ended)), "a phone has returned to the stopped server"
    sip.echoes.assert_complete(sip.dial())


# --- NetFlow -------------------------------------------------------------------------------------


def netflow_packet(number):
    """A record of NetFlow v9 that counts <number> bytes. Only the first one has the template."""
    template = struct.pack("!12H", 0, 24, 256, 4, 8, 4, 12, 4, 1, 4, 2, 4) if number == 1 else b""
    header = struct.pack("!HH4I", 9, 1 + bool(template), 1000, int(time.time()), number, 1)
    return header + template + struct.pack("!HH4I", 256, 20, 0xcb007101, 0xcb007102, number, 1)


def start_netflow(site):
    collectors = [site.serve("nfcapd", f"{host}:2055", "stdbuf", "-oL", "nfcapd", "-E", "-b", host,
                             "-p", 2055, "-w", home_of(site, host)) for host in SERVERS]
    site.accept_checks()
    site.run_sample("netflow", "udp dport 2055")
    return collectors, [site.open(side) for side in CLIENTS]


def test_netflow_exporters_leave_a_stopped_collector(site):
    (first, second), exporters = start_netflow(site)

    def reach(collector):
        for exporter in exporters:
            exporter.sendto(netflow_packet(1), (FRONT, 2055))
        return [address in collector.stdout for address in CLIENTS.values()]
    wait_until(lambda: any(reach(first)), 20, "the first collector is in use", every=0.2)
    first.kill()
    wait_until(lambda: all(reach(second)), 30, "all exporters have moved", every=0.2)


def test_no_record_of_a_pausing_netflow_exporter_is_lost(site):
    collectors, exporters = start_netflow(site)
    numbers = itertools.count(1)

    def work():
        time.sleep(1.5)  # longer than the default idle time of such a rule
        for number in itertools.islice(numbers, 3):
            for exporter in exporters:
                exporter.sendto(netflow_packet(number), (FRONT, 2055))
            wait_until(lambda count=number * len(exporters): count == sum(
                collector.stdout.count("Flow Record") for collector in collectors), 20,
                f"the collectors have understood record {number} of each exporter")
    site.live_through_events(work, check_port=22)
    site.assert_paths("netflow")
    stored = []
    for host, collector in zip(SERVERS, collectors):
        collector.signal(signal.SIGTERM)
        collector.wait(20)
        told = run("nfdump", "-q", "-R", site.folder / host, "-o", "fmt:%ra %byt").stdout
        stored.append([(address, int(n)) for address, n in re.findall(r"([\d.]+) +(\d+)", told)])
    sent = itertools.product(CLIENTS.values(), range(1, next(numbers)))
    assert all(stored) and sorted(sum(stored, [])) == list(sent)
