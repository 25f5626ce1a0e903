# SPDX-License-Identifier: MIT
"""At a stop, and when their rule is removed, UDP flows drain. New clients are served or refused."""
import resource
import signal
import time

import pytest

from lbtest import takeover
from lbtest.daemon import rule
from lbtest.net import BACKEND_ADDR, CLIENT, LB, LB_ADDR
from lbtest.process import wait_until
from lbtest.talk import Talk
from lbtest.udp import BACK, LISTEN, RELAY, WAIT, silent

sockets_only = pytest.mark.parametrize("udp_path", [RELAY])
HOUR = 3600000
PATIENT = {"drain_ms": HOUR, "idle_ms": HOUR}
PAUSE = 1.2  # longer than a question is given
EVERYWHERE = {4: f"0.0.0.0:{LISTEN}", 6: f"[::]:{LISTEN}"}
TCP = (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK)
TCP_RULE = rule("t", "%s:%d" % TCP[0], ["%s:%d" % TCP[1]], acceleration=RELAY, timeouts=PATIENT)


def conversations(udp, count=1, **how):
    """{client: its backend, and its address there}"""
    clients = [udp.client(**how) for _ in range(count)]
    return {c: c.ask() and c.ask()[:2] for c in clients}


def check_going_on(talks):
    assert {c: c.ask()[:2] for c in talks} == talks


def begin_stop(d):
    d.process.signal(signal.SIGTERM)
    wait_until(lambda: "draining:" in d.log, WAIT, "the daemon drains", every=0.002)


def cut_short(d, flows):
    d.process.signal(signal.SIGTERM)
    d.wait_stopped(cut=flows)


@pytest.mark.alone  # a question has one second
def test_a_stop_waits_for_answers_but_not_for_silent_flows(udp):
    udp.server(0)
    slow = udp.server(1, answer=silent)
    d = udp.start(udp.rule(timeouts=PATIENT),
                  udp.rule("dns", 1, (1,), udp={"answers": 1}, timeouts=PATIENT),
                  udp.rule("log", 2, (1,), udp={"answers": 0}, timeouts=PATIENT))
    udp.client().ask()
    udp.client(listen=2).tell()
    asker = udp.client(listen=1)
    question = asker.tell()
    begin_stop(d)
    slow.socket.sendto(b"answer", question.peer)
    assert asker.receive() == b"answer"
    assert "1 ended by itself, 2 were idle and closed" in d.wait_stopped(cut=0)


def test_a_stop_waits_for_a_conversation_that_pauses(udp):
    udp.serve()
    d = udp.start(udp.rule(timeouts=PATIENT))
    talks = conversations(udp)
    begin_stop(d)
    time.sleep(PAUSE)
    check_going_on(talks)
    udp.check_path(*talks)
    conversations(udp)
    cut_short(d, 1)


@sockets_only
def test_a_silent_conversation_lives_until_just_before_the_end(udp):
    udp.serve()
    d = udp.start(udp.rule(timeouts={"drain_ms": 6000}))
    conversations(udp)
    begin_stop(d)
    assert "1 was idle and closed" in d.wait_stopped(cut=0)
    assert int(d.flows()[0]["duration_ms"]) >= 4400


def test_a_stop_serves_new_clients_but_does_not_wait_for_them(udp):
    udp.serve()
    udp.server(1, answer=silent)
    d = udp.start(TCP_RULE, udp.rule(timeouts=PATIENT),
                  udp.rule("dns", 1, udp={"answers": 1}, timeouts=PATIENT),
                  udp.rule("log", 2, (1,), udp={"answers": 0}, timeouts=PATIENT))
    sender = udp.client(listen=2)
    source = sender.tell().peer
    with Talk(udp.net, *TCP) as talk:
        talk.exchange(10)
        begin_stop(d)
        conversations(udp)
        udp.client(listen=1).ask()
        udp.client(listen=2).tell()
        assert sender.tell().peer == source
        talk.finish()
    assert "of 2 flows 1 ended by itself, 1 was idle" in d.wait_stopped(cut=0)
    assert sorted(f["rule"] for f in d.flows()) == ["dns", "log", "log", "t", "u"]


@pytest.mark.alone  # a question has one second
def test_the_last_question_of_a_stop_is_answered_and_the_next_is_refused(udp):
    slow = udp.server(answer=silent)
    d = udp.start(TCP_RULE, udp.rule(udp={"answers": 1}, timeouts=PATIENT))
    asker = udp.client()
    with Talk(udp.net, *TCP) as talk:
        talk.exchange(10)
        begin_stop(d)
        question = asker.tell()
        talk.finish()
    wait_until(lambda: not d.admin_socket.exists(), WAIT, "the drain is over")
    # The listeners refuse a moment later. A client that comes before that keeps its flow.
    udp.check_closed()
    slow.socket.sendto(b"answer", question.peer)
    assert asker.receive() == b"answer"
    d.wait_stopped(cut=0)


def start_shared(udp, daemon, *rules):
    return daemon(udp.config(*rules), options=["--share-listeners"]).start()


@pytest.mark.parametrize("family", [4, 6])
def test_shared_listeners_keep_old_conversations_and_pass_on_new_ones(udp, daemon, family):
    udp.serve(2, family)
    keys = {"listen": EVERYWHERE[family], "family": family}
    old = start_shared(udp, daemon, udp.rule(timeouts=PATIENT, **keys))
    talks = conversations(udp, 8, family=family)
    udp.daemon = start_shared(udp, daemon, udp.rule(back=(1,), **keys))
    begin_stop(old)
    assert {udp.client(family).ask().backend for _ in range(16)} == {1}
    check_going_on(talks)
    cut_short(old, 8)


@sockets_only
def test_a_daemon_that_shares_with_no_other_forwards_logs_to_its_end(udp, daemon):
    udp.serve()
    d = start_shared(udp, daemon, udp.rule(timeouts=PATIENT),
                     udp.rule("log", 1, udp={"answers": 0}))
    talks = conversations(udp)
    begin_stop(d)
    udp.check_closed(udp.client())
    udp.client(listen=1).tell()
    check_going_on(talks)
    cut_short(d, 1)


@pytest.mark.parametrize("family", [4, 6])
def test_a_removed_rule_keeps_its_conversations_and_refuses_new_ones(udp, family):
    udp.serve(1, family)
    d = udp.start(TCP_RULE, udp.rule(listen=EVERYWHERE[family], family=family, timeouts=PATIENT))
    talks = conversations(udp, 3, family=family)
    udp.reload(TCP_RULE)
    udp.check_closed(udp.client(family))
    time.sleep(PAUSE)
    udp.reload(TCP_RULE, udp.rule("other", 1))
    check_going_on(talks)
    udp.check_path(next(iter(talks)))
    begin_stop(d)
    check_going_on(talks)
    cut_short(d, 3)


@sockets_only
def test_a_removed_rule_keeps_a_conversation_at_an_address_of_a_local_prefix(udp):
    for side, route in ((LB, "local fd81:9::/64 dev lo"),
                        (CLIENT, f"fd81:9::/64 via {LB_ADDR[6]}")):
        udp.net.ip(side, f"route add {route}")
        udp.at_end(udp.net.ip, side, f"route del {route}")
    udp.serve(1, 6)
    d = udp.start(TCP_RULE, udp.rule(listen=EVERYWHERE[6], family=6, timeouts=PATIENT))
    talks = conversations(udp, family=6, to="fd81:9::7")
    udp.reload(TCP_RULE)
    check_going_on(talks)
    begin_stop(d)
    cut_short(d, 1)


def test_a_removed_rule_delivers_the_answer_to_an_open_question(udp):
    slow = udp.server(answer=silent)
    d = udp.start(TCP_RULE, udp.rule(udp={"answers": 1}, timeouts=PATIENT))
    asker = udp.client()
    question = asker.tell()
    udp.reload(TCP_RULE)
    slow.socket.sendto(b"answer", question.peer)
    assert asker.receive() == b"answer" and udp.line_of(asker)["reason"] == "done"
    wait_until(lambda: d.count_log("rule u is gone"), WAIT, lambda: d.log)


def test_a_conversation_without_its_listener_ends_at_the_deadline(udp):
    udp.serve()
    udp.start(udp.rule(timeouts={"drain_ms": 500}))
    client, = conversations(udp)
    udp.reload(udp.rule(listen=1, timeouts={"drain_ms": 500}))
    udp.check_closed(client)
    assert udp.line_of(client)["reason"] == "drained"


@sockets_only
@pytest.mark.parametrize("by", ["reload", "upgrade"])
def test_a_rule_can_return_while_its_conversations_drain(udp, by):
    udp.serve(2)
    d = udp.start(TCP_RULE, udp.rule(timeouts=PATIENT))
    client, = conversations(udp)
    udp.reload(TCP_RULE)
    if by == "reload":
        udp.reload(udp.rule(back=(1,)))
    else:
        udp.daemon = takeover.take_over(d, udp.config(udp.rule(back=(1,))))
        udp.at_end(udp.daemon.kill)
        takeover.wait_ended(d)
    assert client.ask().backend == 1


@sockets_only
def test_a_removed_rule_keeps_the_oldest_of_too_many_conversations(udp):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    udp.at_end(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
    udp.serve()
    d = udp.start(TCP_RULE, udp.rule(timeouts=PATIENT))
    talks = list(conversations(udp, 1030).items())
    udp.reload(TCP_RULE)
    d.wait_flows(6)
    check_going_on(dict(talks[:1024]))
    begin_stop(d)
    cut_short(d, 1024)
