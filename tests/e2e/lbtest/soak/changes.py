# SPDX-License-Identifier: MIT
"""What operators and failures do to the load balancer during the soak, and when."""
from __future__ import annotations

import contextlib
import random
import signal
import socket
import time
from collections.abc import Callable, Collection, Iterator
from typing import Any, NamedTuple

from .. import takeover
from ..daemon import LOSSY, Daemon, rule
from ..grafting import endpoint
from ..net import BACKEND, BACKEND_ADDR, CLIENT, LB, LB_ADDR, Net
from ..process import PATIENCE, run, wait_until
from .traffic import BACKEND_PORTS, BANNED, HUNG_S, RULES, Traffic

PORT_MIN, PORT_MAX = 10240, 29999
# The path `nat` has the upper three quarters (docs/tuning.md).
NAT_PORTS = range(PORT_MIN + (PORT_MAX - PORT_MIN + 1) // 4 + 1, PORT_MAX + 1)
METHODS = ("weighted_round_robin", "least_connections", "random_two", "source_hash")

_STATEFUL = """chain c { type filter hook input priority 0; policy drop;
    ct state established,related accept; ct state invalid drop; iif lo accept;
    meta l4proto ipv6-icmp accept; tcp dport 7410-7412 accept; }"""
_BAN = f"chain b {{ type filter hook input priority -1; ip saddr {BANNED} tcp flags syn drop; }}"


@contextlib.contextmanager
def _table(net: Net, side: str, name: str, chains: str) -> Iterator[None]:
    run(*net.inside(side), "nft", "-f", "-", stdin=f"table {name} {{\n{chains}\n}}\n")
    try:
        yield
    finally:
        run(*net.inside(side), "nft", "delete", "table", *name.split())


@contextlib.contextmanager
def loss(net: Net, percent: float) -> Iterator[None]:
    """
    Each direction loses <percent> of its TCP packets: half of them before the load balancer, and
    half behind it. A packet on its way out gets a type that no host knows. If it were dropped, its
    sender's TCP would be told.
    """
    some = f"meta l4proto tcp numgen random mod 2000 < {int(percent * 10)}"
    chains = (f"chain i {{ type filter hook ingress device eth0 priority 0; {some} drop; }}\n"
              f"chain o {{ type filter hook egress device eth0 priority 0; {some} "
              "@ll,96,16 set 0x88b5; }")
    with net.small_packets(), _table(net, CLIENT, "netdev loss", chains), \
            _table(net, BACKEND, "netdev loss", chains):
        yield


class Change(NamedTuple):
    """Times are those of time.time()."""
    what: str
    begin: float
    end: float
    sockets: Collection[str] = ()  # of a kill: the clients that had a socket in the daemon


class Operator:
    """Starts the daemon, and changes things in an order that the seed decides."""

    def __init__(self, net: Net, daemon: Callable[..., Daemon], traffic: Traffic,
                 seed: int) -> None:
        self.net, self.traffic = net, traffic
        self.dice = random.Random(f"{seed} operator")
        self.changes: list[Change] = []
        self.firewall = contextlib.ExitStack()
        self.has_firewall = False
        self.d = daemon(self._config()).start()
        self.daemons = [self.d]

    def close(self) -> None:
        self.firewall.close()
        for d in self.daemons:
            d.kill()

    def _config(self) -> dict[str, Any]:
        """Each time with other weights and balancing methods."""
        rules = [rule(name, endpoint(LB_ADDR[family], port),
                      [{"addr": endpoint(BACKEND_ADDR[family], p),
                        "weight": self.dice.randint(1, 3)} for p in BACKEND_PORTS],
                      balance=self.dice.choice(METHODS),
                      timeouts={**LOSSY, "drain_ms": 1000 * HUNG_S, "half_closed_ms": 0},
                      health_check={"interval_ms": 200, "timeout_ms": 4000, "fall": 2})
                 for name, (family, port) in RULES.items()]
        # The default lease. On a slow machine it is longer, as fewer clients come.
        return {"graft": {"max_flows": 8192, "port_min": PORT_MIN, "port_max": PORT_MAX,
                          "lease_ms": 1000 * PATIENCE},
                "rules": rules if self.traffic.visitors else rules[:-1]}

    @contextlib.contextmanager
    def _noted(self, what: str, sockets: Collection[str] = ()) -> Iterator[None]:
        begin = time.time()
        yield
        self.changes.append(Change(what, begin, time.time(), sockets))

    def _reload(self, config: dict[str, Any]) -> None:
        self.d.configure(config)
        assert self.d.ctl("reload")["ok"]

    def reload(self) -> None:
        with self._noted("reload"):
            self._reload(self._config())

    def add_or_remove_rule(self) -> None:
        self.traffic.visitors = not self.traffic.visitors
        with self._noted("rule comes" if self.traffic.visitors else "rule goes"):
            self._reload(self._config())

    def upgrade(self) -> None:
        old, self.d = self.d, takeover.successor(self.d)
        self.daemons.append(self.d)
        with self._noted("upgrade"):
            self.d.spawn().wait_ready()
        takeover.wait_ended(old, HUNG_S)

    def fail_to_upgrade(self) -> None:
        """The new daemon fails when it has the tables already: another program has its address."""
        config = self._config()
        taken = (LB_ADDR[4], 7419)
        config["rules"].append({**config["rules"][0], "name": "more", "listen": endpoint(*taken)})
        new = takeover.successor(self.d, config)
        with self._noted("failed upgrade"), self.net.call(LB, socket.create_server, taken):
            self._wait_failed(new.spawn())

    def reload_during_upgrade(self) -> None:
        """
        The reload makes the upgrade fail, when the new daemon has begun to load its programs. On a
        busy machine the signal may come too late, and then this is an ordinary upgrade.
        """
        old, new = self.d, takeover.successor(self.d)
        with self._noted("failed upgrade"):
            killed = f"process {new.spawn().pid} is killed"  # if it is too slow to let go
            wait_until(lambda: "sockmap" in new.log, 60, "it has the tables", every=0.001)
            new.process.signal(signal.SIGSTOP)
            old.process.signal(signal.SIGHUP)
            time.sleep(0.1)
            new.process.signal(signal.SIGCONT)
            wait_until(lambda: old.count_log(f"process {new.pid}( has failed|,.*has taken over)"),
                       60, "the upgrade is decided")
            if old.count_log(f"process {new.pid} has failed"):
                self._wait_failed(new, -signal.SIGKILL if old.count_log(killed) else 3)
                return
            self.d = new
            self.daemons.append(new)
            new.wait_ready()
        self.changes[-1] = self.changes[-1]._replace(what="upgrade")
        takeover.wait_ended(old, HUNG_S)

    def _wait_failed(self, new: Daemon, code: int = 3) -> None:
        assert new.process.wait(60) == code, new.log
        new.forget()
        wait_until(lambda: self.d.count_log(f"process {new.pid} has failed"), 10, "it serves on")

    def kill(self) -> None:
        old, self.d = self.d, takeover.successor(self.d)
        self.daemons.append(self.d)
        self.d.command.remove("--takeover")
        sockets: set[str] = set()
        with self._noted("kill", sockets):
            old.process.signal(signal.SIGSTOP)  # so that no further flow returns to sockets
            listed = run(*self.net.inside(LB), "ss", "-Htn", "sport >= :7410 and sport <= :7412")
            sockets.update(line.split()[-1] for line in listed.stdout.splitlines())
            old.crash()
            with self._noted("no daemon"):
                time.sleep(self.dice.random())
            self.d.spawn().wait_ready()

    def kill_backend(self) -> None:
        port = self.dice.choice(BACKEND_PORTS)
        with self._noted("backend dies"):
            self.traffic.kill_backend(port)
        time.sleep(1)
        self.traffic.start_backend(port)

    def switch_firewall(self) -> None:
        self.has_firewall = not self.has_firewall
        with self._noted("firewall comes" if self.has_firewall else "firewall goes"):
            if self.has_firewall:
                self.firewall.enter_context(_table(self.net, LB, "inet stateful", _STATEFUL))
            else:
                self.firewall.close()

    def ban(self) -> None:
        with _table(self.net, LB, "inet ban", _BAN), self._noted("ban"):
            time.sleep(1)

    def work(self, seconds: float, without: list[str]) -> None:
        """Makes rounds of all changes for <seconds>, and at least one. <without> names methods."""
        steps = [self.reload, self.add_or_remove_rule, self.add_or_remove_rule, self.upgrade,
                 self.fail_to_upgrade, self.reload_during_upgrade, self.kill, self.kill_backend,
                 self.switch_firewall, self.switch_firewall, self.ban]
        end, first = time.monotonic() + seconds, True
        while first or time.monotonic() < end:
            for step in self.dice.sample(steps, len(steps)):
                if first or time.monotonic() < end:
                    time.sleep(self.dice.uniform(0.5, 2) * PATIENCE)
                    if step.__name__ not in without:
                        step()
            first = False
        if self.traffic.visitors:  # its listeners would count as left open
            self.add_or_remove_rule()
