# SPDX-License-Identifier: MIT
"""
The books of the soak: each connection follows its plan and has one line in the access log, with its
bytes and the way it ended. This file names every exception. All others are faults.
"""
from __future__ import annotations

import errno
import math
from collections import Counter, defaultdict
from datetime import datetime

from ..grafting import endpoint
from ..process import PATIENCE
from .changes import NAT_PORTS, Change
from .traffic import ALONE_S, BANNED, Connection, End

Line = dict[str, str]

# A killed daemon has not written the lines of the last moment. It writes every 50 ms, if it gets a
# processor. It keeps a flow that was reset for up to two seconds more.
UNWRITTEN_S = 0.5 * PATIENCE
RESET_S = 2
# A dead backend returns after a second, and the next health check may take four.
DOWN_S = 6 * PATIENCE
# The changes during which the daemon, if there is one, accepts all new connections.
PATH_CLOSED = ("upgrade", "failed upgrade", "kill")
REASONS = {"client resets": "reset_by_client", "backend resets": "reset_by_backend"}


def _begin_of(line: Line) -> float:
    return datetime.fromisoformat(line["time"]).timestamp() - int(line["duration_ms"]) / 1000


def _has_bytes_of(line: Line, c: Connection) -> bool:
    return (int(line["up"]), int(line["down"])) == (c.client.sent, c.backend.sent)


def _had_sockets(c: Connection, kill: Change) -> bool:
    """It began with sockets, or has returned to them from `nat`, as after a stall."""
    return c.own_port not in NAT_PORTS or endpoint(*c.source) in kill.sockets


class Books:
    def __init__(self, connections: list[Connection], changes: list[Change],
                 lines: list[Line]) -> None:
        self.connections, self.changes = connections, changes
        self.changes_of: defaultdict[str, list[Change]] = defaultdict(list)
        for change in changes:
            self.changes_of[change.what].append(change)
        self.connected_before: dict[tuple[str, int], Connection] = {}  # by its source
        self.faults: list[str] = []
        self.excused: Counter[str] = Counter()
        self.lines: dict[int, Line] = {}  # by the number of the connection
        self._match(lines)
        for c in connections:
            self._check_outcome(c)
            self._check_line(c)
            if c.connected:
                self.connected_before[c.source] = c

    def _match(self, lines: list[Line]) -> None:
        """Clients use their ports again, so the bytes decide, and then the time."""
        waiting = defaultdict(list)
        for c in self.connections:
            waiting[endpoint(*c.source)].append(c)
        for exact in (True, False):
            rest = []
            for line in lines:
                begin = _begin_of(line)
                found = [c for c in waiting[line["client"]] if c.begin - 0.1 < begin and
                         (_has_bytes_of(line, c) or not exact)]
                if found:
                    c = min(found, key=lambda c: abs(c.begin - begin))
                    waiting[line["client"]].remove(c)
                    self.lines[c.number] = line
                else:
                    rest.append(line)
            lines = rest
        self.faults += [f"a line without a connection: {line}" for line in lines]

    def _during(self, begin: float, end: float, *what: str) -> list[Change]:
        return [ch for name in what for ch in self.changes_of[name]
                if ch.begin < end and begin < ch.end]

    def _is_locked_out(self, c: Connection, end: End) -> bool:
        """
        The FIN of <end> got no answer, because the firewall came in between. Conntrack makes no
        entry for a FIN or a reset, so the firewall drops them on every path, with sockets too.
        """
        return (end.closed > end.done + ALONE_S and
                bool(self._during(c.begin, end.closed, "firewall comes")))

    def _fault(self, what: str, c: Connection) -> None:
        near = [f"{ch.what} at {ch.begin - c.begin:+.2f}..{ch.end - c.begin:+.2f} s"
                for ch in self.changes if ch.begin < c.closed + 3 and c.begin - 1 < ch.end]
        self.faults.append(f"{what}: {c}\n    log: {self.lines.get(c.number)}\n    near: {near}"
                           f"\n    before: {self.connected_before.get(c.source)}")

    def _why_it_may_fail(self, c: Connection) -> str:
        """The empty string: it must not."""
        if c.backend_died:
            return "its backend died"
        if any(_had_sockets(c, kill) for kill in self._during(c.begin, c.closed, "kill")):
            if c.own_port in NAT_PORTS:
                return "it had returned to sockets when the daemon was killed"
            return "it was the killed daemon's" if c.connected else "no daemon ran"
        if c.backend_port:
            return ""
        before = self.connected_before.get(c.source)
        if c.client.error.startswith(f"OSError({errno.EADDRNOTAVAIL},") and before and \
                self._is_locked_out(before, before.client):
            return "a new firewall kept its port's last connection open"
        if self._during(c.begin, c.closed, "backend dies"):
            return "a backend died before it had read a byte"
        if self.lines.get(c.number, {}).get("reason") == "no_backend" and \
                len(self._during(c.begin - DOWN_S, c.begin, "backend dies")) > 1:
            return "both backends were down"
        if c.rule == "visitor" and self._during(c.planned, c.closed, "rule comes", "rule goes"):
            return "its rule was not there"
        return ""

    def _check_outcome(self, c: Connection) -> None:
        shut_out = ("no daemon", "ban") if c.source[0] == BANNED else ("no daemon",)
        if any(ch.begin < c.begin < c.connected < ch.end
               for ch in self._during(c.begin, c.closed, *shut_out)):
            self._fault("it should not have come in", c)
        if "wrong bytes" in c.client.error + c.backend.error:
            self._fault("wrong bytes", c)
        elif c.failed and (why := self._why_it_may_fail(c)):
            self.excused[f"failed: {why}"] += 1
        elif c.failed:
            self._fault("it failed", c)

    def _why_it_may_lack_a_line(self, c: Connection) -> str:
        """The empty string: it must not."""
        if c.failed and not c.backend_port:
            return "it reached no backend"
        if c.own_port not in NAT_PORTS and self._during(c.begin, math.inf, "kill") and \
                (self._is_locked_out(c, c.client) or self._is_locked_out(c, c.backend)):
            return "a new firewall hid its end from a daemon that was killed later"
        unwritten = UNWRITTEN_S + (RESET_S if c.failed or c.ending in REASONS else 0)
        # The daemon writes no lines for the kernel's flows while another one has its tables.
        unwritten += sum(ch.end - max(ch.begin, c.closed) for ch in self._during(
            c.closed, c.closed + unwritten, "upgrade", "failed upgrade"))
        for kill in self._during(c.begin, c.closed + unwritten, "kill"):
            if _had_sockets(c, kill) and kill.begin < c.closed:
                return "it was the killed daemon's"
            if min(c.client.done, c.backend.done) < kill.begin + UNWRITTEN_S:
                return "it ended just before a kill"
        return ""

    def _check_line(self, c: Connection) -> None:
        line = self.lines.get(c.number)
        if not line and (why := self._why_it_may_lack_a_line(c)):
            self.excused[f"no line: {why}"] += 1
        elif not line:
            self._fault("no line", c)
        elif c.failed:
            if int(line["up"]) > c.client.sent or int(line["down"]) > c.backend.sent:
                self._fault("more bytes than were sent", c)
        elif not _has_bytes_of(line, c):
            self._fault("other bytes", c)
        elif not line["backend"].endswith(f":{c.backend_port}"):
            self._fault("another backend", c)
        # A new rule's listener is open a moment before the kernel's program knows the rule.
        elif line["why"] == "unseen" and not self._during(c.begin, c.closed, "rule comes"):
            self._fault("a wrong reason against nat", c)
        # An end that has missed a reset closes, and the load balancer may see only that.
        elif line["reason"] != REASONS.get(c.ending, "done") and \
                not (c.client.missed_reset or c.backend.missed_reset):
            self._fault("another end", c)

    def paths(self, eligible: bool) -> Counter[str]:
        """
        How many logged connections took `nat`, and why the others did not. With <eligible>, those
        are left out that began while one daemon was replacing another.
        """
        found: Counter[str] = Counter()
        for number, line in self.lines.items():
            c = self.connections[number]
            if not eligible or not self._during(c.begin, c.connected or c.closed, *PATH_CLOSED):
                found["nat" if line["carrier"] == "nat" else line["why"]] += 1
        return found
