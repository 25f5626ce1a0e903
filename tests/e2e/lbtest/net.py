# SPDX-License-Identifier: MIT
"""
Three network namespaces, client - lb - backend, joined by veth pairs with IPv4 and IPv6. Their
names contain the process id of the test run, so that parallel runs do not collide. The next run
removes the namespaces of one that was killed.
"""
import contextlib
import errno
import fcntl
import json
import os
import re
import select
import socket
import struct
import threading
from pathlib import Path

from .process import Process, enter, run, wait_until

_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1
_TCPI_BYTES_ACKED = 120  # its offset in struct tcp_info
_NETLINK_NETFILTER, _CT_DELETE, _RTM_GETLINK, _NLM_F_REQUEST = 12, 0x102, 18, 1

CLIENT, LB, BACKEND = "client", "lb", "backend"
DEVICES = ((CLIENT, "eth0"), (LB, "lb0"), (LB, "lb1"), (BACKEND, "eth0"))
# The load balancer's address towards the client, and the backend's. Further backend addresses
# serve tests that tell backends apart by address.
LB_ADDR = {4: "10.81.0.1", 6: "fd81::1"}
CLIENT_ADDR = {4: "10.81.0.2", 6: "fd81::2"}
BACKEND_ADDR = {4: "10.81.1.2", 6: "fd81:1::2"}
PREFIX = "l4e"

# A namespace inherits its host's settings; with these, tests are the same everywhere. Congestion
# control: bbr without fq paces by timers of its own, and reno is allowed everywhere. The buffer
# sizes are the kernel's defaults. The end of duplicate address detection would change a new host in
# mid-test.
_SYSCTLS = {"ipv4/tcp_congestion_control": "reno", "ipv4/tcp_rmem": "4096 131072 6291456",
            "ipv4/tcp_wmem": "4096 16384 4194304", "ipv6/conf/default/accept_dad": "0"}


def _set_up_host():
    """Prepares the new namespace of this thread. Starting programs for that would take longer."""
    with socket.socket() as s:
        fcntl.ioctl(s, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    for key, value in _SYSCTLS.items():
        Path("/proc/sys/net", key).write_text(value)


def report_carriers():
    """
    Asks for each link of this thread's namespace. The kernel then reports its carrier now, and not
    up to a second later (linkwatch_sync_dev).
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as s:
        for index, _ in socket.if_nameindex():
            s.send(struct.pack("=IHHII4xi8x", 32, _RTM_GETLINK, _NLM_F_REQUEST, 0, 0, index))


def _has_ipv6():
    """
    Whether each IPv6 address of this thread's namespace works. Even with `nodad`, a worker of the
    kernel adds its local route later (addrconf_dad_work). It also adds the link-local addresses.
    """
    report_carriers()
    routes = Path("/proc/thread-self/net/ipv6_route").read_text()
    own = [line.split() for line in Path("/proc/thread-self/net/if_inet6").read_text().splitlines()]
    linked = {device for address, *_, device in own if address.startswith("fe80")} | {"lo"}
    return all(f"{address} 80 " in routes and device in linked for address, *_, device in own)


def remove_stale():
    """Removes the namespaces of test runs that have ended."""
    for path in Path("/run/netns").glob(f"{PREFIX}[0-9]*"):
        pid = re.match(rf"{PREFIX}(\d+)", path.name).group(1)
        if not Path(f"/proc/{pid}").exists():
            run("ip", "netns", "del", path.name, check=False)


def _connect(addr, port, seconds):
    """
    Like socket.create_connection(), but a reset after the handshake is always left to the first
    read or write. That function raises it itself if its thread was slower than the reset.
    """
    family, *_, address = socket.getaddrinfo(addr, port, type=socket.SOCK_STREAM)[0]
    with contextlib.ExitStack() as unless_connected:
        sock = unless_connected.enter_context(socket.socket(family))
        sock.setblocking(False)
        error = sock.connect_ex(address)
        if error == errno.EINPROGRESS:
            done = select.poll()
            done.register(sock, select.POLLOUT)
            if not done.poll(seconds * 1000):
                raise TimeoutError("timed out")
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCPI_BYTES_ACKED + 8)
            acked = any(info[_TCPI_BYTES_ACKED:])  # the SYN counts
            error = 0 if acked else sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error:
            raise OSError(error, os.strerror(error))
        sock.settimeout(seconds)
        unless_connected.pop_all()
    return sock


class Net:
    queues = DEVICES  # where qdisc() works

    def __init__(self, tag=""):
        """<tag> tells several networks of one test run apart."""
        self.names = {side: f"{PREFIX}{os.getpid()}{tag}{side[0]}"
                      for side in (CLIENT, LB, BACKEND)}
        try:
            self.add_host(CLIENT, LB, BACKEND)
            self._lay_out()
        except BaseException:
            self.close()
            raise

    def add_host(self, *sides):
        """Adds a namespace for each side. No two sides may begin with the same letter."""
        names = [self.names.setdefault(side, self.names[LB][:-1] + side[0]) for side in sides]
        run("ip", "-batch", "-", stdin="".join(f"netns add {name}\n" for name in names))
        for side in sides:
            self.call(side, _set_up_host)

    def _lay_out(self):
        self._join(CLIENT, 0)
        self._join(BACKEND, 1)
        for side in (CLIENT, LB, BACKEND):
            self.call(side, wait_until, _has_ipv6, 20, f"IPv6 works on {side}")

    def wire(self, side, device, other, other_device):
        """Joins two namespaces. The new interfaces are down."""
        run("ip", "link", "add", device, "netns", self.names[side], "type", "veth",
            "peer", "name", other_device, "netns", self.names[other])

    def address(self, side, device, number, host, *then):
        """
        Gives an interface the addresses of <host> in network <number>, and sets it up. <then> are
        further commands of `ip`.
        """
        v6 = f"fd81:{number}::" if number else "fd81::"
        self.ip(side, f"addr add 10.81.{number}.{host}/24 dev {device}",
                f"addr add {v6}{host}/64 dev {device} nodad", f"link set {device} up", *then)

    def _join(self, side, number):
        self.wire(LB, f"lb{number}", side, "eth0")
        self.address(LB, f"lb{number}", number, 1)
        self.address(side, "eth0", number, 2, f"route add default via 10.81.{number}.1")

    def ip(self, side, text, *more):
        """Runs commands of `ip`. Only a single command may have options."""
        if more:
            return run(*self.inside(side), "ip", "-batch", "-", stdin="\n".join((text, *more)))
        return run(*self.inside(side), "ip", *text.split())

    def inside(self, side):
        """The command prefix for a namespace. Not `ip netns exec`: that hides /sys/fs/bpf."""
        return ["nsenter", f"--net=/run/netns/{self.names[side]}", "--"]

    def call(self, side, function, *args):
        """Calls function(*args) in a thread in the namespace: sockets it opens belong there."""
        result = {}

        def thread():
            try:
                with open(f"/run/netns/{self.names[side]}", "rb") as ns:
                    enter(ns)
                result["value"] = function(*args)
            except BaseException as error:  # handed to the caller below
                result["error"] = error

        t = threading.Thread(target=thread)
        t.start()
        t.join()
        if "error" in result:
            raise result["error"]
        return result["value"]

    def connect(self, addr, port, seconds=5):
        """A client's connection, as a plain socket."""
        return self.call(CLIENT, _connect, addr, port, seconds)

    def start(self, side, name, command, folder, env=None):
        """Starts a background Process in a namespace."""
        return Process(name, self.inside(side) + list(command), folder, env)

    @contextlib.contextmanager
    def nft(self, side, rules):
        """
        Adds a table with these nftables rules while the context lasts, for example
        `chain c { type filter hook input priority 0; ... }`.
        """
        run(*self.inside(side), "nft", "-f", "-", stdin=f"table inet l4e {{\n{rules}\n}}\n")
        try:
            yield
        finally:
            run(*self.inside(side), "nft", "delete", "table", "inet", "l4e")

    @contextlib.contextmanager
    def small_packets(self):
        """Turns GSO off at all devices: with it, one packet may have 64 KB."""
        with contextlib.ExitStack() as stack:
            for side, device in DEVICES:
                # GRO is off on a veth device to begin with.
                def offload(state, side=side, device=device):
                    run(*self.inside(side), "ethtool", "-K", device, "tso", state, "gso", state,
                        "gro", "off")
                stack.callback(offload, "on")
                offload("off")
            yield

    def flush_time_wait(self):
        """Ends all sockets in TIME_WAIT, if the kernel can."""
        for side in self.names:
            if " tw 0 " not in self.call(side, Path("/proc/thread-self/net/sockstat").read_text):
                run(*self.inside(side), "ss", "-Ktn", "state", "time-wait", check=False)

    def flush_conntrack(self, side):
        """Deletes all entries of connection tracking, if the kernel has it."""
        def flush():
            with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as s:
                # A request without a tuple. The kernel has handled it when send() returns.
                s.send(struct.pack("=IHHII4x", 20, _CT_DELETE, _NLM_F_REQUEST, 0, 0))
        with contextlib.suppress(OSError):
            self.call(side, flush)

    @contextlib.contextmanager
    def loss(self, percent, sides=None, syns=True):
        """
        Every host, or each of <sides>, drops <percent> of the TCP packets that it receives. Without
        <syns> it spares those: the path nat may leave a repeated SYN to the daemon.
        """
        rule = "" if syns else "tcp flags & syn == 0 "
        rule += f"numgen random mod 1000 < {int(percent * 10)} drop"
        chain = f"chain c {{ type filter hook input priority 0; meta l4proto tcp {rule}; }}"
        with self.small_packets(), contextlib.ExitStack() as stack:
            for side in sides or self.names:
                stack.enter_context(self.nft(side, chain))
            yield

    @contextlib.contextmanager
    def qdisc(self, text):
        """
        All devices send through the queueing discipline <text>. ValueError: this kernel does not
        have it.
        """
        with contextlib.ExitStack() as stack:
            for side, device in self.queues:
                where = (*self.inside(side), "tc", "qdisc")
                done = run(*where, "add", "dev", device, "root", *text.split(), check=False)
                if "kind is unknown" in done.stderr:
                    raise ValueError(f"this kernel has no {text.split()[0]}")
                assert not done.returncode, done.stderr
                stack.callback(run, *where, "del", "dev", device, "root")
            yield

    def qdisc_counters(self):
        """[dict] of what `tc` counts at each device."""
        return [json.loads(run(*self.inside(side), "tc", "-j", "-s", "qdisc", "show", "dev", device,
                               "root").stdout)[0] for side, device in self.queues]

    def tcp_flows(self, side, *filters):
        """Lines of `ss` for established connections, e.g. tcp_flows(LB, "sport = :80")."""
        out = run(*self.inside(side), "ss", "-Htn", "state", "established", *filters).stdout
        return [line.split() for line in out.splitlines()]

    def close(self):
        run("ip", "-force", "-batch", "-", check=False,
            stdin="".join(f"netns del {name}\n" for name in self.names.values()))
