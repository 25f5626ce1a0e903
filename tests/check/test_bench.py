# SPDX-License-Identifier: MIT
"""The benchmark's turns are in a fair order, and reports and pages say what was measured."""
import re
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts/benchmarks"))

import bench_docs
import bench_packets
import bench_shapes
import bench_threads
import bench_turns
import bench_turns_report as report
import bench_udp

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
    text = "\n".join(report.goals(measured, PEERS))
    assert "1.70 x haproxy30 | 1.800 (1.800-1.800) | 6 | met |" in text
    assert "0.95 x direct | 0.900 (0.900-0.900) | 6 | missed |" in text
    assert said in text


def measured(part, rounds, failed=()):
    """The same <rounds>, each {path: value}, for every figure of a part."""
    metrics = {figure.metric for figure in part.figures}
    rounds = [{path: dict.fromkeys(metrics, value) for path, value in one.items()}
              for one in rounds]
    facts = {"commit": "abc", "date": "day", "machine": {"CPU": "2 cores", "kernel": "6.1"}}
    return bench_docs.Measured(dict.fromkeys(part.keys, rounds), facts, list(failed))


def test_a_table_has_the_ratios_within_each_round_and_their_interval():
    part = bench_docs.PARTS["firewall"]
    found = measured(part, [{"haproxy30": 100 * n, "auto": 10 * n * n, "direct": 200 * n}
                            for n in range(1, 21)])
    ratios = "1.05 x (0.60-1.50) | 2.00 x (2.00-2.00) |"
    assert f"| new connections/s | 1,050 (600-1,500) | {ratios} 20 |\n" in \
        bench_docs.table(part, found)
    assert f"| new connections/s | {ratios}\n" in bench_docs.headline(found)
    assert bench_docs.headline(found).endswith("\nCommit abc, day; 2 cores; Linux 6.1.\n")


def test_a_table_says_when_a_measurement_is_missing():
    part = bench_docs.PARTS["clients"]
    rounds = [dict.fromkeys(part.paths, 1), {"auto": 9}, dict.fromkeys(part.paths, 3)]
    text = bench_docs.table(part, measured(part, rounds, ["round 2"]))
    assert "| 2 (1-3) | 2 |\n" in text and "failed and are left out: 1." in text
    with pytest.raises(RuntimeError, match="no round with all paths"):
        bench_docs.table(part, measured(part, rounds[1:2]))


def test_selected_jobs_have_their_rows_with_the_share_on_nat_and_are_not_published():
    part = bench_docs.selected("jobs", SimpleNamespace(jobs=["header"]))
    found = measured(part, [{"haproxy30": 100, "auto": 180}])
    found.on_nat = {"jobs-header": 0.9995}
    assert bench_docs.table(part, found).splitlines()[2:4] == [
        "| PROXY header | 100 (100-100) | 1.80 x (1.80-1.80) | 1 | 99.95% |", ""]
    assert not part.published


def dns_results(key):
    rates = {"direct": 100, "masquerade": 80, "nginx": 50, "relay": 45, "auto": 90}
    rounds = [{path: {"rate": rate, "lost": 2 * (path == "nginx")} for path, rate in rates.items()}]
    return {key: [bench_turns.Setup(rounds * 6, {"auto": {"graft": 99, "relay": 1}}, {}, 0, 0, 0)]}


def test_udp_has_goals_for_the_kernel_and_for_sockets():
    peers = {name: SimpleNamespace(title=name) for name in bench_turns.UDP_PATHS}
    lines = report.goals(dns_results("udp-new"), peers)[2:-1]
    assert [re.findall(r"`(\w+)`.* least (.*?) \| (\S+) .*\| (\w+) \|", line)[0]
            for line in lines] == [
        ("auto", "0.85 x direct", "0.900", "met"), ("auto", "1.00 x masquerade", "1.125", "met"),
        ("auto", "1.70 x nginx", "1.800", "met"), ("relay", "1.00 x nginx", "0.900", "missed")]


def test_the_table_of_udp_names_lost_answers_and_the_paths_of_flows():
    found = dns_results("udp-kept") | dns_results("udp-new")
    assert bench_docs.udp_remark(bench_docs.PARTS["udp"], found) == \
        "Lost answers: nginx 24. Flows of `auto`: `graft` 99.00%, `relay` 1.00%.\n"


def test_a_refused_question_is_an_error_and_no_answer():
    assert bench_udp.Kept.parse("""
  Queries completed:    90 (90.00%)
  Queries lost:         10 (10.00%)
  Response codes:       NOERROR 60 (66.67%), REFUSED 30 (33.33%)
  Run time (s):         0.500000
""") == {"count": 60, "errors": 30, "lost": 10, "seconds": 0.5}


def test_publishing_replaces_only_what_is_between_the_marks(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("a\n<!-- x: begin -->\nold\n<!-- x: end -->\nb\n")
    with pytest.raises(RuntimeError, match="no marks"):
        bench_docs.publish(page, "y", "new\n")
    bench_docs.publish(page, "x", "new\n")
    assert page.read_text() == "a\n<!-- x: begin -->\nnew\n<!-- x: end -->\nb\n"


def test_the_pages_have_a_place_for_every_table_and_figures_of_one_commit():
    assert bench_docs.around_marks(bench_docs.README, "headline")
    for name, part in bench_docs.PARTS.items():
        assert not part.published or bench_docs.around_marks(bench_docs.PAGE, name)
    text = Path(bench_docs.README).read_text() + Path(bench_docs.PAGE).read_text()
    assert not re.findall(r"[Cc]ommit \S+-dirty", text)
    # The tables of packets, shapes and threads each have a run of their own.
    own_runs = "|".join(["packets", *bench_docs.PROGRAMS])
    blocks = re.compile(rf"<!-- ({own_runs}): begin -->(.*?)<!-- \1: end -->", re.S)
    assert sorted(name for name, _ in blocks.findall(text)) == [
        "packets", "shapes", "shapes", "threads"]
    shapes = "".join(block for name, block in blocks.findall(text) if name == "shapes")
    for one_run in (blocks.sub("", text), shapes):
        assert len(set(re.findall(r"^Commit (\S+),", one_run, re.M))) <= 1


FACTS = {"commit": "abc", "date": "day", "machine": {"CPU": "2 cores", "kernel": "6.1"}}


def test_a_shape_has_its_ratios_and_paths_and_a_fixed_rate_is_judged_by_cpu_time():
    ours, theirs = {"rate": 300, "cpu": 50}, {"rate": 200, "cpu": 40}
    rounds = [{"auto": ours, "haproxy30": theirs}] * 6
    found = {"sni": {"new": bench_shapes.Result(rounds, {"relay": 99, "nat": 1}),
                     "kept": bench_shapes.Result(rounds, {"graft": 64})},
             "quiet": {"new": bench_shapes.Result(rounds, {"relay": 9})}}
    text = bench_shapes.table(found, ["remote", "sni", "quiet"], FACTS, ["remote: no answer"])
    assert text.splitlines()[2:4] == [
        "| routing by SNI | 1.50 x (1.50-1.50) |  | 1.50 x (1.50-1.50) | `relay`, `graft` |",
        "| 1,000 quiet backends, by CPU time | 0.80 x (0.80-0.80) |  |  | `relay` |"]
    assert "failed and are left out: 1." in text


def test_the_ceiling_follows_from_the_busiest_thread_and_is_marked_as_derived():
    rounds = [bench_threads.Round(1000, {"worker-0": 0.002, "worker-1": 0.006}, 990)]
    heading, _, row = bench_threads.table({"short": rounds}, FACTS, []).splitlines()[:3]
    assert "| derived ceiling, flows/s |" in heading
    assert row == ("| TCP, short | 2 | 500 | 8.0 (8.0-8.0) | 6.0 (6.0-6.0) | 75 (75-75) | "
                   "170,000 (170,000-170,000) | 99.0% |")


def test_the_table_of_packets_has_times_rates_and_ratios_within_each_round():
    times = {"tc-earlier": 1500, "xdp": 400}
    found = {1000: [{way: {"ns": ns * drift, "rate": 1000 / ns / drift}
                     for way, ns in times.items()} for drift in (1, 2, 1, 0.5, 1, 1)]}
    facts = measured(bench_docs.PARTS["tls"], []).facts
    assert bench_packets.table(found, facts, list(times), "").splitlines()[2:5] == [
        "| `hook: tc`, earlier build | 1,500 (750-3,000); 0.67 |",
        "| `hook: xdp` | 400 (200-800); 2.50 |",
        "| rate of `xdp` to `tc-earlier` | 3.75 x (3.75-3.75) |"]
    assert bench_packets.goals(found, list(times)) == \
        "- `xdp` with 1,000 flows, at least 3.00 x `tc-earlier`: 3.750 (3.750-3.750), met\n"
