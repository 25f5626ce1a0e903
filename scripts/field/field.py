#!/usr/bin/python3 -B
# SPDX-License-Identifier: MIT
"""
Repeats transfers of real programs through each forwarding path and HAProxy, on several kinds of
hosts. The contestant `early` is `auto` with grafts after 32 KiB. Ctrl-C prints the results so far.
The exit code is 0 if the run was complete and its counts are right.
"""

import contextlib
import functools
import itertools
import math
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "benchmarks"))

import field_options
import field_report
import field_servers
from bench_net import BACKEND, LB, sweep
from bench_tools import Unavailable
from bench_turns import order
from field_clients import interrupted
from field_net import FAR, NEAR, Network, OwnNetwork
from field_plan import Plan
from field_results import Record, Stage, judge
from field_site import Site

# How near and far clients share the transfers, or the seconds.
TRANSFER_SHARES, TIME_SHARES = {NEAR: 19, FAR: 1}, {NEAR: 3, FAR: 1}
FAR_BYTES_PER_SECOND = 700_000  # roughly what cubic makes of the cable


class Run:
    def __init__(self, options: Namespace, record: Record) -> None:
        self.options, self.record = options, record
        self.began = time.monotonic()
        self.ours = max(len(set(options.contestant) - {"haproxy"}), 1)
        # The contestants that exist at the same time.
        self.groups: list[list[str]] = (
            [[name] for name in options.contestant] if options.network else [options.contestant])

    def all(self) -> None:
        options = self.options
        for group in self.groups:
            plan = Plan(options.program, options.rule, options.direction)
            for host in options.host:
                if not interrupted.is_set():
                    self.on_host(host, group, plan)

    def network(self, host: str, contestant: str) -> Network:
        logs = self.options.logs / f"{host}-{contestant}"
        for old in logs.glob("hang-*.txt"):
            old.unlink()
        if given := self.options.network:
            return Network(logs, host, dict(zip((NEAR, LB, BACKEND), given)),
                           dict(zip((NEAR, BACKEND), given[3:])))
        return OwnNetwork(logs, host, self.options.distance, self.options.tools)

    def on_host(self, host: str, contestants: list[str], plan: Plan) -> None:
        with contextlib.ExitStack() as stack:
            sites = {}
            for name in contestants:
                net = stack.enter_context(self.network(host, name))
                sites[name] = Site(net, name, plan.services, self.options, self.record)
                stack.callback(sites[name].close)
            for where in itertools.product(self.options.distance, self.options.congestion):
                if not interrupted.is_set():
                    self.in_stage(Stage(host, *where), sites, plan)

    def in_stage(self, stage: Stage, sites: dict[str, Site], plan: Plan) -> None:
        options = self.options
        print(f"{time.monotonic() - self.began:4.0f} s, {self.record.served()} served, "
              f"{sum(len(site.faults) for site in sites.values())} faults on this host; "
              f"next: {' '.join(stage)}", flush=True)
        shares = TIME_SHARES if options.seconds else TRANSFER_SHARES
        alike = len(options.host) * len(options.congestion)
        share = shares[stage.distance] / sum(shares[d] for d in options.distance) / alike
        count = seconds = math.inf  # for each site
        if options.seconds:
            seconds = options.seconds * share / len(self.groups)
        else:
            count = options.transfers * share / self.ours
        with contextlib.ExitStack() as stack:
            for site in sites.values():
                stack.enter_context(site.stage(stage))
            if stage.distance == NEAR:
                self.in_turns(sites, plan, count, seconds, options.grafted / alike)
            else:
                self.at_once(sites, plan, count, seconds)

    def in_turns(self, sites: dict[str, Site], plan: Plan, count: float, seconds: float,
                 grafts: float) -> None:
        """Near clients keep the processors busy, so the contestants take short turns."""
        deadline, done = time.monotonic() + seconds, 0.0
        before = self.record.grafted_midway()

        def lacks_grafts() -> bool:
            due = grafts * min(done / count, 1)
            return "early" in sites and self.record.grafted_midway() - before < due

        length = 120 if 5000 < count < math.inf else 40  # a short stage must reach every rule
        for number, jobs in enumerate(plan.turns(self.options.size, length)):
            for name in order(tuple(sites), number):
                sites[name].serve(jobs, deadline + self.options.patience)
            done += len(jobs)
            if lacks_grafts():
                further = plan.for_grafts(jobs[0].service, self.options.size, 2 * length)
                sites["early"].serve(further)
                done += len(further) / self.ours
            enough = 2 * count if lacks_grafts() else count
            if done >= enough or time.monotonic() > deadline or interrupted.is_set():
                break

    def at_once(self, sites: dict[str, Site], plan: Plan, count: float, seconds: float) -> None:
        """Far clients mostly wait. They leave out sizes that would take longer than the stage."""
        sizes = [size for size in self.options.size if size <= seconds * FAR_BYTES_PER_SECOND]
        endless = itertools.chain.from_iterable(plan.turns(sizes or self.options.size[:1]))
        jobs = list(itertools.islice(endless, math.ceil(min(count, 500 * seconds))))
        plan.random.shuffle(jobs)
        if seconds == math.inf:
            jobs.sort(key=lambda job: job.size < 10_000_000)  # so that all clients end together
        deadline = time.monotonic() + seconds
        with ThreadPoolExecutor(len(sites)) as pool:
            list(pool.map(functools.partial(Site.serve, jobs=jobs, deadline=deadline),
                          sites.values()))


def main() -> int:
    options, record = field_options.parse(__doc__), Record()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: interrupted.set())
    os.umask(0o022)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    options.logs.mkdir(parents=True, exist_ok=True)
    sweep()
    # Uploads should not wait for a disk.
    memory = "/dev/shm" if shutil.disk_usage("/dev/shm").free > 2**31 else None
    with tempfile.TemporaryDirectory(prefix="layer4-lb-field.", dir=memory) as files:
        options.files = Path(files)
        try:
            field_servers.prepare(options.files, options.program)
            Run(options, record).all()
        except (RuntimeError, OSError, Unavailable, subprocess.TimeoutExpired) as error:
            record.errors.append(str(error))
    if interrupted.is_set():
        record.errors.append("the run was interrupted")

    failures = judge(record, options.grafted)
    report = field_report.render(record) + "".join(f"FAILED {line}\n" for line in failures)
    (options.logs / "report.txt").write_text(report)
    (options.logs / "samples.csv").write_text("".join(field_report.samples(record)))
    print(f"{report}The logs are in {options.logs}.")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
