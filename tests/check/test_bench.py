# SPDX-License-Identifier: MIT
"""The benchmark's turns are in a fair order, and reports and pages say what was measured."""
import re
import sys
from collections import Counter
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts/benchmarks"))

import bench
import bench_lab
import bench_measure
import bench_packets
import bench_pages
import bench_table
import bench_turns
from bench_workloads import USUAL


@pytest.mark.parametrize("paths", ["ab", "abc"])
def test_every_path_has_every_place_and_every_neighbour_equally_often(paths):
    rounds = [bench_turns.order(tuple(paths), number) for number in range(2 * len(paths))]
    places = Counter(place for one in rounds for place in enumerate(one))
    assert len(places) == len(paths) ** 2 and set(places.values()) == {2}
    pairs = Counter(pair for one in rounds for pair in zip(one, one[1:]))
    assert len(pairs) == len(paths) * (len(paths) - 1) and set(pairs.values()) == {2}


@pytest.mark.parametrize("count, ranks", [(5, None), (6, (1, 6)), (20, (6, 15)), (100, (40, 61))])
def test_the_interval_has_the_ranks_of_the_sign_test(count, ranks):
    assert bench_turns.interval(list(range(count, 0, -1))) == ranks


@pytest.mark.parametrize("count, least, said", [
    (20, 6, "met"), (20, 7, "met, within the noise"), (20, 15, "missed, within the noise"),
    (20, 16, "missed"), (3, 1, "met, too few rounds")])
def test_a_goal_inside_the_interval_is_marked(count, least, said):
    assert bench_turns.verdict(list(range(1, count + 1)), least) == said


@pytest.mark.parametrize("count", [2, 3])
def test_every_turn_follows_the_contestants_own_traffic_of_the_round_before(count):
    turns = list(bench_measure.turns(count, 5))
    assert not turns[0][2]
    measured = [(before[:2], turn[:2]) for before, turn in zip(turns, turns[1:]) if turn[2]]
    assert all(before == (slot, seed - 1) for before, (slot, seed) in measured)
    assert sorted(turn for _, turn in measured) == [
        (slot, seed) for slot in range(count) for seed in range(1, 6)]
    assert len(turns) == 2 * 5 * count - 4


def result(title, cpu, failed=0, **paths):
    return bench_measure.Result(title, cpu, [10, 20, 30], 1000,
                                {"p50": 0.25, "p99": 120.4, "failed": failed}, Counter(paths))


def test_the_table_has_the_ratios_within_each_round_and_names_other_contestants():
    ours = result("layer4-lb", [40, 1000, 300], 2, nat=980, relay=19, graft=1)
    text = bench_table.table([
        bench_table.Row(USUAL["web-100"], result("HAProxy 3.0", [100, 2000, 1000]), ours),
        bench_table.Row(USUAL["udp-800"], result("nginx 1.22", [100, -5, 100]), ours)])
    rest = "`nat` 98.0 %, `relay` 1.9 % | 20 / 20 | 0.25 / 0.25 | 120 / 120 | 0 / 2 |"
    assert text.startswith("| HAProxy 3.0 / layer4-lb | CPU, µs | ratio | paths |")
    assert text.splitlines()[2:] == [
        f"| everyday traffic, 100/s, 100 backends | 1,000 / 300 | 0.40 x (0.30-0.50) | {rest}",
        "| UDP flows, 800/s, 8 backends (nginx 1.22 / layer4-lb) | ? / 300 | lost in noise | "
        + rest]
    assert bench_table.is_noise(result("less than its threads", [15, 19, 100]))


@pytest.mark.parametrize("core, mask", [(1, "2"), (31, "80000000"), (37, "20,00000000")])
def test_a_core_is_written_as_sysfs_wants_it(core, mask):
    assert bench_lab.cpu_mask(core) == mask


def test_publishing_replaces_only_what_is_between_the_marks(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("a\n<!-- x: begin -->\nold\n<!-- x: end -->\nb\n")
    with pytest.raises(RuntimeError, match="no marks"):
        bench_pages.publish(page, "y", "new\n")
    bench_pages.publish(page, "x", "new\n")
    assert page.read_text() == "a\n<!-- x: begin -->\nnew\n<!-- x: end -->\nb\n"


def test_the_pages_have_every_workload_and_every_column_once_from_one_commit():
    commits, headings = set(), []
    for page, name, _ in bench.PLACES:
        before, after = bench_pages.around_marks(page, name)
        text = Path(page).read_text().removeprefix(before).removesuffix(after)
        heading, _, *rows = [line[2:-2].split(" | ") for line in re.findall(r"^\|.*", text, re.M)]
        assert [row[0].split(" (")[0] for row in rows] == [one.title for one in USUAL.values()]
        headings += heading[1:]
        commits.update(re.findall(r"^Commit (\S+),", text, re.M))
        assert not re.findall(r"[Cc]ommit \S+-dirty", before + text + after)
    assert headings == list(bench_table.COLUMNS) and len(commits) == 1
    assert bench_pages.around_marks(bench_pages.PAGE, "packets")


def test_the_table_of_packets_has_times_rates_and_ratios_within_each_round():
    times = {"tc-earlier": 1500, "xdp": 400}
    found = {1000: [{way: {"ns": ns * drift, "rate": 1000 / ns / drift}
                     for way, ns in times.items()} for drift in (1, 2, 1, 0.5, 1, 1)]}
    assert bench_packets.table(found, list(times), "").splitlines()[2:5] == [
        "| `hook: tc`, earlier build | 1,500 (750-3,000); 0.67 |",
        "| `hook: xdp` | 400 (200-800); 2.50 |",
        "| rate of `xdp` to `tc-earlier` | 3.75 x (3.75-3.75) |"]
    assert bench_packets.goals(found, list(times)) == \
        "- `xdp` with 1,000 flows, at least 3.00 x `tc-earlier`: 3.750 (3.750-3.750), met\n"
