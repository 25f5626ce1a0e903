# SPDX-License-Identifier: MIT
"""
Networks and daemons for tests of `graft: {hook: xdp}`. A packet that XDP passes still arrives, by
TC. So each test asserts a counter of XDP: see forwards().
"""
import contextlib
import itertools
import json
from pathlib import Path

from . import cards, lane as lanes
from .daemon import LOSSY, NO_LEASE, Daemon, rule
from .grafting import LISTEN, PORT, bad_checksums, endpoint
from .net import BACKEND, BACKEND_ADDR, CLIENT, CLIENT_ADDR, LB, LB_ADDR, Net
from .process import run, wait_until
from .talk import Talk

HOOK = {"hook": "xdp"}  # for the section `graft`
# Shapes of a network. The last two are also the names of their further namespace.
DIRECT, GATEWAY, SWITCH = "direct", "gateway", "switch"
FAR_CLIENT_ADDR = {4: "10.81.2.2", 6: "fd81:2::2"}  # behind the gateway
_numbers = itertools.count()


class XdpNet(Net):
    """
    A Net in which XDP can forward. The load balancer and the backend have their usual addresses.

        DIRECT    client eth0 - lb0 lb lb1 - eth0 backend
        GATEWAY   client eth0 - eth1 gateway eth0 - lb0 lb lb1 - eth0 backend
        SWITCH    one-armed: lb0 has both networks, and a bridge joins it to the two eth0

    <drivers> is {interface of the load balancer: its driver}, by default cards.DRIVER.
    """
    queues = (CLIENT, "eth0"), (BACKEND, "eth0")  # one at the load balancer would bar XDP

    def __init__(self, shape=DIRECT, tag=None, drivers=None):
        self.drivers, self.lent = drivers or {}, contextlib.ExitStack()
        self.shape = shape
        self.client_addr = FAR_CLIENT_ADDR if shape == GATEWAY else CLIENT_ADDR
        # {interface of the load balancer: (side, device) at the other end}
        self.peers = {"lb0": (CLIENT if shape == DIRECT else shape, "eth0")}
        if shape != SWITCH:
            self.peers["lb1"] = BACKEND, "eth0"
        # (in, out) of the packets that go up, and of those that go down
        self.pairs = [("lb0", "lb0")] if shape == SWITCH else [("lb0", "lb1"), ("lb1", "lb0")]
        super().__init__(f"x{next(_numbers)}" if tag is None else tag)

    def _lay_out(self):
        {DIRECT: super()._lay_out, GATEWAY: self._lay_out_gateway,
         SWITCH: self._lay_out_switch}[self.shape]()
        for peer in self.peers.values():
            self.suit_xdp(*peer)

    def _lay_out_gateway(self):
        self.add_host(GATEWAY)
        self._join(GATEWAY, 0)
        self._join(BACKEND, 1)
        self.wire(GATEWAY, "eth1", CLIENT, "eth0")
        self.address(GATEWAY, "eth1", 2, 1)
        self.address(CLIENT, "eth0", 2, 2)
        run(*self.inside(GATEWAY), "sysctl", "-qw", "net.ipv4.ip_forward=1",
            "net.ipv6.conf.all.forwarding=1")
        for side, route in ((CLIENT, "default via 10.81.2.1"), (CLIENT, "default via fd81:2::1"),
                            (LB, f"10.81.2.0/24 via {CLIENT_ADDR[4]}"),
                            (LB, f"fd81:2::/64 via {CLIENT_ADDR[6]}")):
            self.ip(side, f"route add {route}")

    def _lay_out_switch(self):
        self.add_host(SWITCH)
        self.ip(SWITCH, "link add br0 up type bridge mcast_snooping 0")
        for port, (side, device) in enumerate(((LB, "lb0"), (CLIENT, "eth0"), (BACKEND, "eth0"))):
            self.wire(side, device, SWITCH, f"eth{port}")
            self.ip(SWITCH, f"link set eth{port} master br0 up")
        for number, side in enumerate((CLIENT, BACKEND)):
            self.address(LB, "lb0", number, 1)
            self.address(side, "eth0", number, 2)
            self.ip(side, f"route add default via 10.81.{number}.1")

    def wire(self, side, device, other, other_device):
        driver = self.drivers.get(device, cards.DRIVER)
        if side == LB and device in self.peers and driver != cards.VETH:
            cards.lend(self.lent, driver, (self.names[LB], device),
                       (self.names[other], other_device))
        else:
            super().wire(side, device, other, other_device)

    def close(self):
        try:
            self.lent.close()
        finally:
            super().close()

    def offload(self, side, device, features):
        """Runs `ethtool -K` with <features>, such as "gro off"."""
        run(*self.inside(side), "ethtool", "-K", device, *features.split())

    def suit_xdp(self, side, device):
        """The veth device receives XDP's frames only with GRO, and has to finish its checksums."""
        self.offload(side, device, "gro on tx off")

    @contextlib.contextmanager
    def small_packets(self):
        """The peers queue each packet by itself. They keep GRO, which XDP needs."""
        def limit(segments):
            for side, device in self.queues:
                self.ip(side, f"link set {device} gso_max_segs {segments}")
        try:
            limit(1)
            yield
        finally:
            limit(65535)


def tcp_counters(net, side):
    """{name: count} of the line TcpExt in a namespace's netstat."""
    names, values = net.call(side, Path("/proc/thread-self/net/netstat").read_text).splitlines()[:2]
    return dict(zip(names.split()[1:], map(int, values.split()[1:])))


def repeated(net):
    """How many segments both peers have sent again because others had overtaken them."""
    return sum(tcp_counters(net, side)["TCPFastRetrans"] for side in (CLIENT, BACKEND))


def ring_drops(net, side):
    """Frames to and from a peer that found no room in the ring of a veth, which holds 256."""
    counts = json.loads(net.ip(side, "-j -s link show eth0").stdout)[0]["stats64"]
    return counts["rx"]["dropped"] + counts["tx"]["dropped"]


# --- what a daemon says about XDP ---------------------------------------------------------------


def packets(daemon, way_in=None, way_out=None):
    """How many packets XDP has forwarded: all, or those with these interfaces."""
    labels = {key: name for key, name in (("in", way_in), ("out", way_out)) if name}
    return int(daemon.metric("l4lb_xdp_packets_total", **labels))


def passed(daemon, what=None):
    """How many packets of flows XDP has left to TC: all, or for a word of xdp_passes.def."""
    return int(daemon.metric("l4lb_xdp_passed_total", **({"what": what} if what else {})))


def by_chance(forwarded, repeated):
    """
    Most packets that XDP leaves to TC because one checksum in 65536 looks unfinished. Such a
    segment is overtaken, so it may be among the <repeated> ones. Within a millisecond, its
    repetition has the same timestamp, and so the same checksum.
    """
    first = 3 + forwarded // 10000
    return first + min(repeated, first)


def fallbacks(daemon):
    return int(daemon.metric("l4lb_xdp_fallbacks_total"))


def status(daemon):
    """{"enabled", "interfaces", "pairs"} of `lbctl xdp`."""
    return daemon.ctl("xdp")["xdp"]


def interface(daemon, name):
    """{"name", "hook", "why"}, or None."""
    return next((i for i in status(daemon)["interfaces"] if i["name"] == name), None)


def pair(daemon, way_in, way_out):
    """{"in", "out", "state", "why", "packets"}. A pair that is not listed has the state None."""
    return next((p for p in status(daemon)["pairs"] if (p["in"], p["out"]) == (way_in, way_out)),
                {"state": None})


def wait_state(daemon, pairs, state, traffic=lambda: None, seconds=20):
    """Calls traffic() again and again until each of <pairs>, [(in, out)], has <state>."""
    def reached():
        traffic()
        states = {(p["in"], p["out"]): p["state"] for p in status(daemon)["pairs"]}
        return all(states.get(p) == state for p in pairs)
    wait_until(reached, seconds, lambda: f"{pairs} are {state}: {status(daemon)}")


def warm(daemon, traffic, pairs=None, seconds=20):
    """Calls traffic() until the pairs, by default the net's, are open and XDP forwards on each."""
    pairs = pairs or daemon.net.pairs
    wait_state(daemon, pairs, "open", traffic, seconds)

    def forwarded():
        before = [packets(daemon, *p) for p in pairs]
        traffic()
        return all(packets(daemon, *p) > count for p, count in zip(pairs, before))
    wait_until(forwarded, seconds, lambda: f"XDP forwards: {describe(daemon)}")


def describe(daemon):
    counts = {f"{name}{sorted(labels)}": value for (name, labels), value in daemon.metrics().items()
              if name.startswith("l4lb_xdp_")}
    return f"{counts}\n{status(daemon)}"


@contextlib.contextmanager
def forwards(daemon, at_least=1, pairs=None):
    """While the context lasts, XDP must forward <at_least> packets on each of the pairs."""
    before = {p: packets(daemon, *p) for p in pairs or daemon.net.pairs}
    yield
    for p, count in before.items():
        more = packets(daemon, *p) - count
        assert more >= at_least, f"{more} packets at XDP for {p}: {describe(daemon)}"


@contextlib.contextmanager
def forwards_nothing(daemon, pairs=None):
    """While the context lasts, XDP must forward no packet on the pairs."""
    before = {p: packets(daemon, *p) for p in pairs or daemon.net.pairs}
    yield
    assert {p: packets(daemon, *p) for p in before} == before, describe(daemon)


# --- a daemon in such a network -----------------------------------------------------------------


class Site:
    """
    An XdpNet and a daemon with the rule "r", whose flows take <path>: `graft` or `nat`. <graft> and
    <keys> are further keys of that section and of the rule, and <top> those of the file. The other
    options are those of Daemon. The network may be changed before start().
    """

    def __init__(self, folder, family=4, path=lanes.NAT, shape=DIRECT, *, graft=None, keys=None,
                 top=None, drivers=None, **options):
        self.folder, self.family, self.path = folder, family, path
        self.listen, self.backend = (LB_ADDR[family], LISTEN), (BACKEND_ADDR[family], PORT)
        self.config = {
            "workers": 2, "graft": {"max_flows": 4096, **NO_LEASE, **HOOK, **(graft or {})},
            "rules": [rule("r", endpoint(*self.listen), [endpoint(*self.backend)],
                           **{"acceleration": path, "timeouts": LOSSY, **(keys or {})})],
            **(top or {})}
        self.net = XdpNet(shape, drivers=drivers)
        self.daemon = Daemon(self.net, folder, self.config, **options)

    def start(self):
        self.daemon.start()
        lanes.skip_without(lanes.GRAFT, self.daemon)
        return self

    def reload(self, **graft):
        """Changes keys of the section `graft`, and applies self.config."""
        self.config["graft"].update(graft)
        self.daemon.configure(self.config)
        return self.daemon.ctl("reload")

    @contextlib.contextmanager
    def talk(self, warmed=True, **options):
        """A Talk that the kernel forwards. With <warmed>, it does so at XDP in both directions."""
        with Talk(self.net, self.listen, self.backend, **options) as talk:
            client = endpoint(*talk.client.getsockname()[:2])

            def in_kernel():
                talk.exchange(1000)
                # A graft has round-trip times until it has given up its sockets.
                return any(f["client"] == client and f["carrier"] in (lanes.GRAFT, lanes.NAT) and
                           f["rtt_client_us"] is None for f in self.daemon.live_flows())
            wait_until(in_kernel, 10, lambda: f"the kernel has it: {self.daemon.live_flows()}")
            if warmed:
                self.warm(talk)
            yield talk

    def warm(self, talk, pairs=None):
        warm(self.daemon, lambda: talk.exchange(1000), pairs)

    def assert_at_xdp(self, talk, size=20000, pairs=None):
        """<size> bytes arrive each way, and XDP has forwarded at least as many packets."""
        with forwards(self.daemon, max(1, size // 1500), pairs):
            talk.exchange(size)

    def assert_at_tc(self, talk, size=20000, pairs=None):
        with forwards_nothing(self.daemon, pairs):
            talk.exchange(size)

    def end(self, talk):
        """Ends a flow in good order. Returns its line of the log, which has the exact bytes."""
        client = endpoint(*talk.client.getsockname()[:2])
        talk.finish()
        flow, = wait_until(lambda: [f for f in self.daemon.flows("r") if f["client"] == client], 10,
                           f"a line for {client}")
        assert (flow["reason"], int(flow["up"]), int(flow["down"])) == \
            ("done", talk.bytes, talk.bytes), flow
        return flow

    def lane(self):
        """A Lane, for flows of the peer program."""
        return lanes.Lane(self.daemon, self.folder, "r", self.listen, self.backend, self.path)

    def finish(self):
        assert not any(bad_checksums(self.net))
        if self.daemon in Daemon.live:
            assert self.daemon.process.alive(), self.daemon.log[-3000:]
            self.daemon.stop()

    def close(self):
        try:
            self.daemon.kill()
        finally:
            self.net.close()
