# SPDX-License-Identifier: MIT
"""
Name servers in the load balancer's namespace, a real one and bad ones. wrap() makes a daemon ask
them: it gives the daemon a resolv.conf and a hosts file of its own.
"""
import contextlib
import signal
import socket
import struct
import threading

from .net import BACKEND, LB
from .process import wait_until

SERVER = "127.0.0.1"
TTL = 1  # seconds: the daemon looks a name up again as often as it ever does


class Dnsmasq:
    """dnsmasq, with the names that set() was given. It rotates the addresses in its answers."""

    def __init__(self, net, folder):
        self.net, self.folder = net, folder
        self.hosts = folder / "dns-hosts"
        self.hosts.write_text("")
        self.log = folder / "dns-log"
        self.log.touch()
        self.process = None
        self.names = {}
        self.starts = 0
        self.start()

    def start(self):
        self.starts += 1
        reads = self._count_reads()
        self.process = self.net.start(LB, f"dnsmasq{self.starts}", [
            "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
            f"--addn-hosts={self.hosts}", f"--listen-address={SERVER}", "--bind-interfaces",
            f"--local-ttl={TTL}", "--user=root", "--pid-file=", "--local=/test/", "--log-queries",
            f"--log-facility={self.log}"], self.folder)
        # It has opened its sockets by then.
        wait_until(lambda: self._count_reads() > reads, 5, "dnsmasq reads its names")

    def _count_reads(self):
        return self.log.read_text().count(f" read {self.hosts} ")

    def set(self, **names):
        """set(a=["10.0.0.1", ..]): a.test now has these addresses. Other names stay."""
        self.names.update(names)
        text = "".join(f"{addr} {name}.test\n" for name, addrs in self.names.items()
                       for addr in addrs)
        new = self.hosts.with_suffix(".new")
        new.write_text(text)
        new.rename(self.hosts)
        reads = self._count_reads()
        self.process.signal(signal.SIGHUP)
        wait_until(lambda: self._count_reads() > reads, 5, "dnsmasq reads its new names")

    def queries(self):
        return self.log.read_text().count(" query[")

    def close(self):
        if self.process:
            self.process.kill()
        self.process = None


class BadServer:
    """A name server that replies to a query with the datagrams that answer(query) returns."""

    def __init__(self, net, answer, port=53):
        self.answer, self.asked, self.stop = answer, 0, threading.Event()

        def opened():
            s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            s.bind((SERVER, port))
            s.settimeout(0.05)
            return s
        self.socket = net.call(LB, opened)
        self.thread = threading.Thread(target=self._serve, daemon=True)
        self.thread.start()

    def _serve(self):
        while not self.stop.is_set():
            try:
                question, who = self.socket.recvfrom(2048)
            except socket.timeout:
                continue
            self.asked += 1
            for answer in self.answer(question):
                self.socket.sendto(answer, who)

    def close(self):
        self.stop.set()
        self.thread.join()
        self.socket.close()


def _answer(code, question, count=0, rest=b""):
    return (question[:2] + bytes([0x81, 0x80 | code]) + question[4:6] +
            count.to_bytes(2, "big") + bytes(4) + question[12:] + rest)


BAD = {
    "silent": lambda q: [],
    "garbage": lambda q: [b"\xff" * 40, q[:2] + b"\x81\x80" + b"\xff" * 500, b"", q[:11]],
    "refusing": lambda q: [_answer(5, q)],
    "failing": lambda q: [_answer(2, q)],
    "unknown": lambda q: [_answer(3, q)],
    "empty": lambda q: [_answer(0, q)],
    # Announces many records and ends in the middle of the first.
    "cut": lambda q: [_answer(0, q, 60000, b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\x0a")],
    # A name that points at itself.
    "loop": lambda q: [_answer(0, q, 1, b"\xc0" + bytes([len(q)]) + b"\0\1\0\1\0\0\0\1\0\4abcd")],
    # 0.0.0.0, the answer of DNS filters for blocked names. A connect would reach this host.
    "zero": lambda q: [_answer(0, q, 1, b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\0\0\0\0")],
}


_TYPES = {"A": 1, "CNAME": 5, "AAAA": 28, "SRV": 33}


def _encode_name(name):
    return b"".join(bytes([len(part)]) + part.encode() for part in name.split(".")) + b"\0"


def _encode_data(kind, data):
    if kind == "A":
        return socket.inet_aton(data)
    if kind == "AAAA":
        return socket.inet_pton(socket.AF_INET6, data)
    if kind == "CNAME":
        return _encode_name(data)
    priority, weight, port, host = data
    return struct.pack("!HHH", priority, weight, port) + _encode_name(host)


def _read_name(query):
    """Returns the name in a query's question, and the place after it."""
    parts, at = [], 12
    while query[at]:
        parts.append(query[at + 1:at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    return ".".join(parts), at + 1


class Zone(BadServer):
    """
    A name server with records that a test may change at any time:
    zone.records["a.test"] = [("A", ttl, "10.0.0.1")]. "SRV" has (priority, weight, port, host).
    """

    def __init__(self, net, records, port=53):
        self.records = records
        super().__init__(net, self._find, port)

    def _find(self, query):
        name, end = _read_name(query)
        asked = int.from_bytes(query[end:end + 2], "big")
        known = name in self.records
        found = []
        while name in self.records:
            alias = None
            for kind, ttl, data in self.records[name]:
                if _TYPES[kind] != asked and kind != "CNAME":
                    continue
                encoded = _encode_data(kind, data)
                found.append(_encode_name(name) +
                             struct.pack("!HHIH", _TYPES[kind], 1, ttl, len(encoded)) + encoded)
                alias = data if kind == "CNAME" else None
            name = alias
        question = query[:end + 4]  # without the EDNS record that may follow
        return [_answer(0 if known else 3, question, len(found), b"".join(found))]


def wrap(folder, resolv=f"nameserver {SERVER}\noptions timeout:1 attempts:1\n"):
    """For Daemon(wrap=..): the daemon sees these files as /etc/resolv.conf and /etc/hosts."""
    files = {"/etc/resolv.conf": folder / "resolv.conf", "/etc/hosts": folder / "hosts"}
    files["/etc/resolv.conf"].write_text(resolv)
    files["/etc/hosts"].write_text("127.0.0.1 localhost\n")
    mounts = "".join(f"mount --bind {ours} {theirs} && " for theirs, ours in files.items())
    return ["unshare", "--mount", "--propagation", "private", "sh", "-c",
            f'{mounts} exec "$@"', "sh"]


@contextlib.contextmanager
def addresses(net, *addrs):
    """Further addresses of the backend's host."""
    for addr in addrs:
        net.ip(BACKEND, f"addr add {addr}/32 dev eth0")
        net.ip(LB, f"route add {addr}/32 via 10.81.1.2 dev lb1")
    try:
        yield
    finally:
        for addr in addrs:
            net.ip(LB, f"route del {addr}/32")
            net.ip(BACKEND, f"addr del {addr}/32 dev eth0")
