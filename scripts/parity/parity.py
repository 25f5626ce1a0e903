#!/usr/bin/python3 -B
# SPDX-License-Identifier: MIT
"""
Plays stories through the package of layer4-lb and through HAProxy, both under systemd. It fails if
one of our clients is cut, hangs or waits seconds longer where HAProxy's does not, unless
accepted.toml lists the difference. Without options, the stories cover every pair of values.
"""

import argparse
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[1]
sys.path[1:1] = [str(SCRIPTS / "benchmarks"), str(SCRIPTS / "field")]

from bench_net import ROOT, must, sweep
from field_options import absolute, add_filter
from parity_balancers import HAProxy, Ours
from parity_net import StoryNet
from parity_site import Observed, Site
from parity_story import CANDIDATES, VALUES, compose, cover, matching, missing_pairs
from parity_verdict import Difference, compare, read_accepted
from parity_wire import SITE_NAME

LAST_SEED = 10**6
interrupted = threading.Event()


def parse() -> argparse.Namespace:
    build = Path(ROOT, os.environ.get("LB_BUILD", "build"))
    parser = argparse.ArgumentParser(description=__doc__, usage="%(prog)s [options]")
    add = parser.add_argument
    add("--package", type=absolute, metavar="DEB", help="test this package instead of the build")
    add("--seed", type=int, metavar="N", help="play the stories from this seed on, one by default")
    add("--stories", type=int, metavar="N", help="play only so many")
    add("--jobs", type=int, default=3 * (os.cpu_count() or 1), metavar="N",
        help="stories at a time (three for each processor)")
    add("--slack", type=float, default=3, metavar="SECONDS",
        help="how much longer than HAProxy's a client may wait (3)")
    add("--patience", type=float, default=10, metavar="SECONDS",
        help="time without progress that makes a hang (10)")
    add("--all-differences", action="store_true", help="accept no difference")
    add("--logs", type=absolute, default=build / "parity/logs", metavar="DIR",
        help="where the logs of each story stay (build/parity/logs)")
    for kind, values in VALUES.items():
        add_filter(parser, kind, values)
    options = parser.parse_args()
    options.tools = build / "field"
    if min(options.jobs, options.slack, options.patience) <= 0 or (options.stories or 1) < 1:
        parser.error("--jobs, --slack, --patience and --stories must be above 0")
    if options.package and not options.package.is_file():
        parser.error(f"{options.package} does not exist")
    if not (options.tools / "cable").exists():
        parser.error("run `make field-tools` first")
    if os.geteuid():
        parser.error("network namespaces need root")
    return options


def choose_seeds(options: argparse.Namespace) -> list[int]:
    if options.seed is None:
        return cover(matching(range(CANDIDATES), vars(options)))[:options.stories]
    seeds = matching(range(options.seed, options.seed + LAST_SEED), vars(options))
    return list(itertools.islice(seeds, options.stories or 1))


def prepare(options: argparse.Namespace, folder: Path) -> None:
    options.pem = folder / "site.pem"
    options.pem.write_text(must(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - "
        f"-subj /CN={SITE_NAME} -addext subjectAltName=DNS:{SITE_NAME}".split()))
    if not options.package:
        must([f"{ROOT}/scripts/packaging/deb", "--built", "--out", str(folder)])
        options.package = next(folder.glob("layer4-lb_*.deb"))


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.accepted = [] if options.all_differences else read_accepted()
        self.excused: Counter[str] = Counter()  # stories, by the entry that they have needed
        self.passed, self.failed = 0, 0
        self.began = time.monotonic()
        # Booting keeps the processors busy, which would delay the clients of other stories.
        self.booting = threading.Lock()

    def play(self, seed: int) -> list[Difference]:
        """Both contestants play at the same time, so that they meet the same load."""
        story, logs = compose(seed), self.options.logs / str(seed)
        shutil.rmtree(logs, ignore_errors=True)
        with contextlib.ExitStack() as stack, ThreadPoolExecutor(2) as threads:
            sites = []
            with self.booting:
                for kind in (Ours, HAProxy):
                    net = stack.enter_context(StoryNet(logs / kind.name, f"{seed}-{kind.name}-",
                                                       story, self.options.tools))
                    sites.append(Site(seed, net, kind(net), self.options))
                list(threads.map(Site.prepare, sites))
            ours, theirs = threads.map(Site.play, sites)
        for site, observed in zip(sites, (ours, theirs)):
            save(Path(site.net.run_dir, "noticed.json"), observed)
        return compare(story, ours, theirs, self.options.slack)

    def judge(self, seed: int) -> None:
        if interrupted.is_set():
            return
        story, problems, excuses = compose(seed), [], set()
        try:
            for difference in self.play(seed):
                entry = next((a for a in self.accepted if a.covers(story, difference)), None)
                if entry:
                    excuses.add(entry.name)
                else:
                    problems.append(str(difference))
        except (RuntimeError, OSError, subprocess.TimeoutExpired) as error:
            problems.append(f"the story cannot be played: {error}")
        self.excused.update(excuses)
        self.failed += bool(problems)
        self.passed += not problems
        note = f" (accepted: {', '.join(sorted(excuses))})" if excuses else ""
        print("\n".join([f"{time.monotonic() - self.began:4.0f} s  seed {seed}: {story}{note}",
                         *(f"FAILED seed {seed}: {problem}" for problem in problems)]), flush=True)


def save(path: Path, observed: Observed) -> None:
    path.write_text("".join(json.dumps({"who": who, **asdict(noticed)}) + "\n"
                            for who, crowd in zip(("client", "bystander"), observed[:2])
                            for noticed in crowd), encoding="utf-8")


def main() -> int:
    options = parse()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: interrupted.set())
    os.umask(0o022)
    seeds = choose_seeds(options)
    if not seeds:
        sys.exit("parity: no story has these values")
    print(f"{len(seeds)} stories, which lack {missing_pairs(map(compose, seeds))} pairs of values",
          flush=True)
    sweep()
    try:
        with tempfile.TemporaryDirectory(prefix="layer4-lb-parity.") as folder:
            prepare(options, Path(folder))
            run = Run(options)
            with ThreadPoolExecutor(options.jobs) as threads:
                list(threads.map(run.judge, seeds))
    except (RuntimeError, ValueError) as error:
        sys.exit(f"parity: {error}")
    for entry in run.accepted:
        print(f"accepted in {run.excused[entry.name]} stories: {entry.name}")
    print(f"The logs are in {options.logs}.")
    left = len(seeds) - run.passed - run.failed
    print(f"{run.passed} passed, {run.failed} failed, {left} skipped")
    return 0 if run.passed == len(seeds) else 1


if __name__ == "__main__":
    sys.exit(main())
