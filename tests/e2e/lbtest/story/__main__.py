# SPDX-License-Identifier: MIT
"""Runs the story with the files of these seeds. Exits with 1 if an import differs."""
import argparse
import functools
import random
import sys
import tempfile
from pathlib import Path

from .. import machine, net
from ..certs import Authority
from . import haproxy, nginx, runner

FLOOR = 0.8  # the share of files for which lb-import must exit with 0


def compose(seed, pem):
    """Every third file is for nginx."""
    dice = random.Random(seed)
    plan = (haproxy if seed % 3 else nginx).compose(f"seed {seed}", dice, pem)
    plan.relay = dice.random() < 0.35
    return plan


def make_pem(folder):
    """One file with a certificate and its key, for all that speak TLS."""
    pair, pem = Authority(folder).issue("example.org", "*.example.org"), folder / "example.pem"
    pem.write_text(pair.cert.read_text() + pair.key.read_text())
    return pem


def compare(folder, pem, codes, seed):
    return runner.compare(compose(seed, pem), folder / str(seed), pem, codes=codes)


def read_seeds(word):
    first, _, last = word.partition("-")
    return range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser("python3 -m lbtest.story", description=__doc__)
    parser.add_argument("seeds", nargs="+", type=read_seeds, metavar="SEED[-LAST]")
    parser.add_argument("--at-once", type=int, default=20, help="files that run side by side")
    parser.add_argument("--folder", type=Path, help="for files, logs and timelines")
    parser.add_argument("--import-only", action="store_true", help="only count the exit codes")
    options = parser.parse_args()
    seeds = [seed for some in options.seeds for seed in some]
    folder = (options.folder or Path(tempfile.mkdtemp(prefix="stories-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    net.remove_stale()
    machine.remove_stale_instances(net.PREFIX)
    machine.mount_bpffs()
    one = functools.partial(compare, folder, make_pem(Path(tempfile.mkdtemp(dir=folder))),
                            () if options.import_only else (0,))
    promised = differing = 0
    for result in runner.side_by_side(one, seeds, 1 if options.import_only else options.at_once):
        promised += result.code == 0
        differing += bool(result.differences) or result.code not in (0, 2)
        if result.code:
            print(f"{result.name}: exit {result.code}\n{result.remarks}", flush=True)
        for text in result.differences:
            print(f"{result.name}: {text}")
        if result.differences:
            print(result.report, flush=True)
    print(f"{len(seeds)} files, {promised} with exit 0, {differing} wrong; all is in {folder}")
    return bool(differing) or promised < FLOOR * len(seeds)


if __name__ == "__main__":
    sys.exit(main())
