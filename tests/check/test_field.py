# SPDX-License-Identifier: MIT
"""`make field` fails for counts only, and its comparisons claim no more than the samples show."""
import itertools
import math
import sys
from collections import Counter
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"
sys.path[:0] = [str(SCRIPTS / "field"), str(SCRIPTS / "benchmarks")]

import field_report
from field_plan import DIRECTIONS, PROGRAMS, RULES, SIZES, Job, Plan, Service
from field_results import FAULTS, Flow, Record, Result, Stage, Tally, compare, judge, quantile


def tally(contestant, last="ok", ms=1, timeouts=0, distance="near", rule="sni"):
    job = Job(Service("curl", rule), "down", 300_000, 0)
    return Tally(Stage("ufw", distance, "cubic"), contestant,
                 [Result(job, "ok", ms)] * 999 + [Result(job, last, ms)],
                 Counter({("TCPTimeouts", "backend"): timeouts}))


@pytest.mark.parametrize("fault", FAULTS)
def test_one_fault_fails_the_run_unless_it_is_haproxys(fault):
    assert judge(Record([tally("auto", fault), tally("haproxy", fault)])) == [
        f"auto (ufw near cubic): 1 {fault} of 1000 transfers"]


def test_a_stage_without_transfers_fails():
    assert judge(Record([Tally(Stage("ufw", "far", "bbr"), "auto")]))


@pytest.mark.parametrize("distance, ours, relay, fails", [
    ("near", 30, 0, True), ("near", 3, 0, False), ("near", 30, 20, False), ("far", 30, 0, False)])
def test_timeouts_fail_only_without_loss_and_beyond_those_of_relay(distance, ours, relay, fails):
    assert bool(judge(Record([tally("auto", timeouts=ours, distance=distance),
                              tally("relay", timeouts=relay, distance=distance)]))) == fails


def test_a_slow_rule_among_fast_ones_is_named_but_fails_nothing():
    record = Record([tally(name, rule=rule, ms=45 if (name, rule) == ("auto", "sni") else 1)
                     for name in ("auto", "relay") for rule in RULES])
    assert "curl-sni near cubic down 300kB  auto" in field_report.render(record)
    assert not judge(record)


def test_a_graft_at_the_start_is_none_in_mid_transfer():
    record = Record(flows=Counter({Flow(name, "curl-sni", carrier, "sni", "done"): 10
                                   for name in ("auto", "graft") for carrier in ("graft", "nat")}))
    assert not judge(record, grafted=10)
    assert judge(record, grafted=11)


def test_quantiles_have_the_intervals_of_the_binomial_distribution():
    assert quantile(list(range(1, 101)), 0.5) == (40, 50, 61)
    assert quantile([7], 0.5) == (0, 7, math.inf)
    assert quantile([1] * 3687, 0.999).high == math.inf
    assert quantile([1] * 3688, 0.999).high == 1


@pytest.mark.parametrize("factor, share, verdict", [
    (1.1, 0.5, "within 1.2 x"), (1.3, 0.5, "within the noise"), (2, 0.5, "SLOWER"),
    (1, 0.999, "too few samples"), (2, 0.999, "too few samples")])
def test_a_comparison_tells_noise_from_a_lack_of_samples(factor, share, verdict):
    relay = list(range(1, 101))
    assert compare([ms * factor for ms in relay], relay, share)[1] == verdict


def test_the_plan_reaches_every_service_size_and_direction():
    plan = Plan(PROGRAMS, RULES, DIRECTIONS)
    jobs = [job for turn in itertools.islice(plan.turns(list(SIZES)), 200) for job in turn]
    assert {job.service for job in jobs} == set(plan.services)
    assert {(job.size, job.direction) for job in jobs} == set(itertools.product(SIZES, DIRECTIONS))
