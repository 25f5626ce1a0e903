# SPDX-License-Identifier: MIT
"""
Compares what the two sides have shown. The daemon may be quicker than the original, and may serve
clients that the original fails. The order of servers and the values of hashes do not count.
"""
import dataclasses
import itertools
import math
from collections import Counter

from .acts import SLACK, WAVE

STALL = 0.12  # after a longer stall, a check or a client may have failed for that reason alone
DEVIATIONS = 4.5  # chance gives a larger difference once in 150,000 comparisons


def served(visits):
    return Counter(visit.server for visit in visits if visit.server)


def failed(visits):
    return [visit for visit in visits if not visit.server]


def told(counts):
    return " ".join(f"{name}={n}" for name, n in sorted(counts.items())) or "none"


class Verdict:
    """The comparisons of one act. Each yields a text for each difference."""

    def __init__(self, plan, act, before, usual):
        """
        <before>: the previous act. <usual>: the servers that have clients of the original while
        all is well.
        """
        self.plan, self.act, self.before, self.usual = plan, act, before, usual
        self.original, self.imported = act.records
        self.slack = SLACK + 2 * act.stall
        # A wait. A refused attempt is repeated after its time limit, or after at most a second.
        self.long = 0.75 * min(plan.connect, 1)
        self.interval = plan.down_interval if act.kind == "return" else plan.interval
        # A check that has begun before the return may wait in vain first.
        if self.interval and act.kind == "return":
            self.interval += act.check_waits

    def kinds(self):
        if self.act.kind == "restart" and self._checks_may_have_noticed():
            return []
        return {"calm": ["shares", "transport", "affinity", "failures"],
                "outage": ["lateness", "shares", "strangers", "affinity", "failures", "waits",
                           "cuts"],
                "return": ["lateness", "shares", "affinity", "failures", "cuts"],
                "restart": ["strangers", "failures", "waits"],
                "burst": ["failures", "strangers", "load"]}[self.act.kind]

    def _checks_may_have_noticed(self):
        """Whether quick checks meet a restart depends on when they happen to run."""
        return (self.plan.interval and self.plan.restart + self.act.stall >= self.plan.unnoticed
                and (self.original.changes or self.imported.changes))

    def _noticed(self, record, name):
        """When the program has logged the change of this server, since the act began."""
        returns = self.act.kind == "return"
        if (name in record.down) != returns:
            return 0
        return next((at - self.act.began for at, server, up in record.changes
                     if server == name and up == returns), math.inf)

    def lateness(self):
        for name in self.plan.victims if self.interval else ():
            first, second = (self._noticed(record, name) for record in self.act.records)
            if first and second > first + self.interval + self.slack:
                yield (f"the original notices {name} after {first:.2f} s, the import "
                       + (f"after {second:.2f} s" if second < math.inf else "not in this act"))

    def _shares_differ(self, first, second):
        totals = first.total(), second.total()
        if not all(totals):
            return totals[0] > totals[1]
        for name in first | second:
            gap = abs(first[name] / totals[0] - second[name] / totals[1])
            share = (first[name] + second[name]) / sum(totals)
            if self.plan.by_chance:
                allowed = DEVIATIONS * math.sqrt(share * (1 - share) * sum(1 / n for n in totals))
            else:  # a census may begin anywhere in a round
                allowed = (3.5 if first[name] and second[name] else 2.5) / min(totals)
            if gap > allowed:
                return True
        return False

    def shares(self):
        first, second = (served(record.census) for record in self.act.records)
        if self._shares_differ(first, second):
            yield f"the original gives {told(first)}, the import {told(second)}"

    def _queue_is_stuck(self):
        """While clients are in its queue, HAProxy 2.6 may add new ones although a backup is up."""
        return self.interval and self.original.census and all(
            not visit.server and visit.took > self.long for visit in self.original.census)

    def strangers(self):
        first, second = (served(r.stream + r.census) for r in self.act.records)
        # A small share that depends on chance may be missing.
        if (first.total() >= 40 or not self.plan.by_chance) and not self._queue_is_stuck():
            for name in sorted(set(second) - set(first) - self.usual - set(self.plan.victims)):
                yield f"only the import gives clients to {name}: {told(first)}; {told(second)}"

    def transport(self):
        first, second = ({visit.transport for visit in r.census if visit.server}
                         for r in self.act.records)
        if first and second and first != second:
            yield f"servers get {first} from the original, {second} from the import"
        for client, *visits in zip(self.plan.visitors, *(r.visitors for r in self.act.records)):
            first, second = ((visit.server, visit.transport) for visit in visits)
            if first != second:
                yield f"{client} gets {first} from the original, {second} from the import"
        first, second = (record.checks for record in self.act.records)
        if first and second and first != second:
            yield f"checks come to {first} from the original, to {second} from the import"

    def _displaced(self, side):
        """
        Servers go down and return one by one, as their checks happen to run. Returns (client,
        server) for those who got one of them while their own was down. A stick table keeps it.
        """
        if self.act.kind != "return":
            return set()
        outage, record = self.before.records[side], self.act.records[side]
        own, victims = {visit.source: visit.server for visit in record.earlier}, self.plan.victims

        def was_down(name, when):
            since = next((at for at, server, up in outage.changes if server == name and not up),
                         math.inf)
            return since - self.slack < when < self.act.began + self._noticed(record, name)
        return {(visit.source, visit.server) for visit in outage.stream + record.stream
                if visit.server in victims and own.get(visit.source) in victims
                and was_down(own[visit.source], visit.began)}

    def affinity(self):
        def moved(side):
            record, displaced = self.act.records[side], self._displaced(side)
            return sum(a.server != b.server and (b.source, b.server) not in displaced
                       for a, b in zip(record.earlier, record.census)
                       if a.server and b.server and a.server not in spared)
        spared = self.plan.victims if self.act.kind == "outage" else ()
        if self.plan.affinity and not moved(0) and moved(1):
            yield f"{moved(1)} clients change their server, with the original none"

    def _with_twins(self):
        """
        The import's clients, without those that have met a state which no client of the original
        could meet, because the checks of the two run at different moments.
        """
        lag = 0
        for name in self.plan.victims if self.interval else ():
            first, second = (self._noticed(record, name) for record in self.act.records)
            if first < second:
                lag = max(lag, min(second - first, self.interval) + self.slack)
            elif first < self.slack:
                lag = max(lag, self.slack)
        # A change of state may cut the client that is just being served.
        return [visit for visit in self.imported.stream + self.imported.census
                if visit.began >= self.act.began + lag
                and not any(abs(at - visit.began) < STALL for at, _, _ in self.imported.changes)]

    def _more(self, what, select):
        """Whether select() finds more clients of the import, before or after all has settled."""
        first = select(self.original.stream + self.original.census)
        # A stall may have met clients of the import alone.
        second = select([dataclasses.replace(visit, took=visit.took - self.act.stall)
                         for visit in self._with_twins()])
        # By chance, none of a few clients may have met the failure.
        few = 3 if self.plan.by_chance and not self.plan.affinity and self.original.stream else 0
        if not first and len(second) > few:
            yield f"{len(second)} clients of the import {what}, and none of the original"
            return
        settled = self.act.settled or math.inf
        for when, begin, end in ("at first", 0, settled), ("later", settled, math.inf):
            a, b = (sum(begin <= v.began < end for v in visits) for visits in (first, second))
            # nginx rounds `fail_timeout` up to a whole second, and so probes up to half as often.
            allowed = 2 + max(a / 4, 0 if self.interval else min(a, 4))
            if self.plan.by_chance:
                allowed += (DEVIATIONS - 1) * math.sqrt(a + b) * bool(a)
            if not begin and self.original.stream:
                allowed += self.interval / self.plan.pace + WAVE / 4
            if b > a + allowed:
                yield f"{when}, {b} clients of the import {what}, and {a} of the original"

    def failures(self):
        return self._more("fail", failed)

    def waits(self):
        yield from self._more("wait", lambda visits: [v for v in visits
                                                      if v.took > self.long or not v.server])
        first, second = (max((visit.took for visit in visits), default=0) for visits in (
            self.original.stream + self.original.census,
            [visit for visit in self._with_twins() if visit.server]))
        # A client that the original fails may wait for as long as it takes.
        if first <= self.long or failed(self.original.stream + self.original.census):
            return
        # In another order, it may meet more of the dead servers.
        others = (len(self.plan.victims) - 1) * self.plan.connect
        if second > first + others + self.interval + self.slack:
            yield f"a client of the import waits {second:.2f} s, of the original {first:.2f} s"

    def cuts(self):
        for name in sorted(set(self.original.cut) & set(self.imported.cut)):
            if self.original.cut[name] != self.imported.cut[name]:
                who = "original" if self.original.cut[name] else "import"
                yield f"only the {who} cuts the open connection to {name}"

    def load(self):
        first, second = (+Counter(record.load) for record in self.act.records)
        # Limits of single servers leave a total that depends on chance, too.
        allowed = self.plan.burst / 3 if self.plan.by_chance else 1
        if abs(first.total() - second.total()) > allowed or self._shares_differ(first, second):
            yield f"at once, the original gives {told(first)}, the import {told(second)}"


def differences(plan, acts):
    """Returns a text for each."""
    usual = {visit.server for act in acts if act.kind == "calm"
             for visit in act.records[0].census}
    found, stall = [], 0
    for before, act in zip([None, *acts], acts):
        # An earlier stall may have left the sides in different states.
        stall = max(stall, act.stall)
        verdict = Verdict(plan, act, before, usual)
        doubt = f" (after a stall of {stall:.2f} s)" if stall > STALL else ""
        found += [f"{act.name}: {kind}: {text}{doubt}"
                  for kind in verdict.kinds() for text in getattr(verdict, kind)()]
    return found


def timeline(acts, side):
    """
    All that side 0, the original, or side 1 has shown. A client is the name of its server or `-`,
    with the seconds that it has waited.
    """
    def word(visit):
        return (visit.server or "-") + (f"({visit.took:.1f})" if visit.took >= 0.2 else "")

    def joined(words):
        runs = [(text, len(list(same))) for text, same in itertools.groupby(words)]
        return " ".join(f"{n}*{text}" if n > 3 else " ".join([text] * n) for text, n in runs)
    lines = []
    for act in acts:
        record = act.records[side]
        lines.append(f"{act.began - acts[0].began:5.1f} s  {act.name}"
                     + (f" (stalled for {act.stall:.2f} s)" if act.stall > STALL else ""))
        events = [(visit.began, word(visit)) for visit in record.stream]
        events += [(at, f"[{name} {'up' if up else 'down'} at {at - act.began:.2f}]")
                   for at, name, up in record.changes]
        parts = {"stream": [text for _, text in sorted(events)],
                 "census": map(word, record.census), "others": map(word, record.visitors),
                 "cut": [name for name, cut in record.cut.items() if cut]}
        lines += [f"{'':9}{name}: {text}" for name, words in parts.items()
                  if (text := joined(words))]
    return "\n".join(lines)
