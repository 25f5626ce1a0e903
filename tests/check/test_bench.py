# SPDX-License-Identifier: MIT
"""The benchmark's turns are in a fair order, and their report draws the right conclusions."""
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts/benchmarks"))

import bench_turns
import bench_turns_report as report

PEERS = {name: SimpleNamespace(title=name) for name in bench_turns.HEADLINE}


def results(speeds, on_nat):
    """Rounds on a machine with <speeds>, where auto makes 1.8 x HAProxy and 0.9 x direct."""
    rounds = [{name: {"rate": rate * speed} for name, rate in
               (("auto", 1800), ("haproxy30", 1000), ("direct", 2000))} for speed in speeds]
    counted = {"auto": {"nat": on_nat, "relay why=lease": 1000 - on_nat}}
    return {"firewall-connections": [bench_turns.Setup(rounds, counted, {}, 0, 0, 0)]}


@pytest.mark.parametrize("paths", ["ab", "abc"])
def test_every_path_has_every_place_and_every_neighbour_equally_often(paths):
    rounds = [bench_turns.order(tuple(paths), number) for number in range(2 * len(paths))]
    places = Counter(place for one in rounds for place in enumerate(one))
    assert len(places) == len(paths) ** 2 and set(places.values()) == {2}
    pairs = Counter(pair for one in rounds for pair in zip(one, one[1:]))
    assert len(pairs) == len(paths) * (len(paths) - 1) and set(pairs.values()) == {2}


@pytest.mark.parametrize("count, ranks", [(5, None), (6, (1, 6)), (20, (6, 15)), (100, (40, 61))])
def test_the_interval_has_the_ranks_of_the_sign_test(count, ranks):
    assert report.interval(list(range(count, 0, -1))) == ranks


@pytest.mark.parametrize("count, least, said", [
    (20, 6, "met"), (20, 7, "met, within the noise"), (20, 15, "missed, within the noise"),
    (20, 16, "missed"), (3, 1, "met, too few rounds")])
def test_a_goal_inside_the_interval_is_marked(count, least, said):
    assert report.verdict(list(range(1, count + 1)), least) == said


@pytest.mark.parametrize("on_nat, said", [(995, "99.50% of 1,000 | | met"),
                                          (980, "98.00% of 1,000 | | missed")])
def test_drift_between_rounds_does_not_change_the_verdicts(on_nat, said):
    measured = results([1, 0.5, 2, 0.7, 1.3, 1.1], on_nat)
    text = "\n".join(report.headline(measured, PEERS) + report.goals(measured, PEERS))
    assert "| new connections/s | 1.80 x | 2.00 x |" in text
    assert "1.70 x haproxy30 | 1.800 (1.800-1.800) | 6 | met |" in text
    assert "0.95 x direct | 0.900 (0.900-0.900) | 6 | missed |" in text
    assert said in text
