# SPDX-License-Identifier: MIT
"""
An imported file behaves as the original does when servers fail. Each file in tests/import/compared/
has a story here, which must hold under HAProxy or nginx, and under the daemon with the output of
lb-import. lbtest/compared.py explains the letters.
"""
import contextlib
import select

import pytest

from lbtest.compared import (FILES, PORT, WAIT, Stage, lives, start_imported, start_original,
                             wait_cut)
from lbtest.net import LB_ADDR
from lbtest.process import wait_until

STORIES = {}


def story(name):
    return lambda function: STORIES.setdefault(name, function)


# --- HAProxy --------------------------------------------------------------------------------------


@story("no_redispatch.cfg")
def a_client_fails_with_its_server(s):
    assert s.clients(4) == "AABB"
    s.servers["A"].refuse()
    assert s.clients(2) == "-B"
    s.servers["A"].listen()
    with s.silence("B"):
        assert s.clients(2) == "-A"
    assert s.clients(4) == "AABB"


@story("redispatch.cfg")
def a_client_gets_the_other_server(s):
    s.servers["A"].refuse()
    assert s.clients(3) == "BBB"
    s.servers["A"].listen()
    with s.silence("B"):
        assert s.clients(2) == "AA"
    assert set(s.clients(4)) == {"A", "B"}


@story("httpchk.cfg")
def a_check_slower_than_its_interval_fails_and_connections_stay(s):
    held = dict(s.connect() for _ in range(2))
    s.servers["A"].slow = True
    s.wait_down("A")
    assert s.clients(3) == "BBB" and lives(held["A"])
    s.servers["A"].slow = False
    s.wait_up("A")
    assert set(s.clients(4)) == {"A", "B"}


@story("timeout_check.cfg")
def a_slow_check_passes_within_its_timeout(s):
    s.servers["A"].slow = True
    wait_until(lambda: s.servers["A"].slow_checks >= 3, WAIT, "more slow checks than `fall`")
    assert s.is_up("A") and s.clients(4) == "AABB"
    s.set_health("B", False)
    assert s.clients(3) == "AAA"


@story("two_backups.cfg")
def one_backup_serves_and_only_a_failed_server_loses_its_connections(s):
    at_a = s.hold("A")
    s.set_health("A", False)
    wait_cut(at_a)
    assert s.clients(3) == "BBB"
    at_b = s.hold("B")
    s.servers["B"].refuse()
    s.wait_down("B")
    wait_cut(at_b)
    at_c = s.hold("C")
    s.set_health("A", True)
    assert s.clients(3) == "AAA"
    # Another change lets the time pass in which a reset would come.
    s.servers["B"].listen()
    s.wait_up("B")
    assert lives(at_c)


@story("tcp_check.cfg")
def a_wrong_answer_moves_new_clients_and_cuts_none(s):
    at_a = s.hold("A")
    s.set_health("A", False)
    at_b = s.hold("B")
    s.set_health("A", True)
    assert s.clients(2) == "AA" and lives(at_a) and lives(at_b)


@story("stick_on_src.cfg")
def a_client_moves_when_its_server_is_down_and_does_not_move_back(s):
    own = s.clients(1)
    other = "B" if own == "A" else "A"
    assert s.clients(3) == own * 3
    s.set_health(own, False)
    assert s.clients(2) == other * 2
    s.set_health(own, True)
    assert s.clients(3) == other * 3


def asking(s, port=PORT):
    """A client that has sent its request, and has not read the answer yet."""
    conn = s.stack.enter_context(s.net.connect(LB_ADDR[4], port, WAIT))
    conn.sendall(b"hello\n")
    return conn


def waits(*conns):
    """Whether nothing happens to these clients for longer than the files' `timeout connect`."""
    return not select.select(conns, [], [], 0.5)[0]


@story("maxconn.cfg")
def clients_wait_for_a_frontend_and_for_the_process_without_a_time_limit(s):
    held = [s.hold("A"), s.hold("A")]
    third, at_b = asking(s), asking(s, PORT + 1)
    assert at_b.recv(1) == b"B" and waits(third)
    held.pop().close()
    assert third.recv(1) == b"A"
    fourth = asking(s, PORT + 1)
    assert waits(fourth)
    held.pop().close()
    assert fourth.recv(1) == b"B"


@story("stick_redispatch.cfg")
def a_client_keeps_a_server_that_restarts_and_leaves_it_at_the_last_retry(s):
    own = s.clients(1)
    s.servers[own].refuse()
    client = asking(s)
    assert waits(client)
    s.servers[own].listen()
    assert client.recv(1).decode() == own
    s.servers[own].refuse()
    assert s.clients(2) == "AB".replace(own, "") * 2


@story("stick_outage.cfg")
def a_sticky_client_whose_attempts_all_fail_returns_to_its_server(s):
    # `balance first` would give a client without an entry the server A.
    s.servers["A"].refuse()
    assert s.clients(1) == "B"
    s.servers["B"].refuse()
    assert s.clients(2) == "--"
    s.servers["A"].listen()
    s.servers["B"].listen()
    assert s.clients(3) == "BBB"


@story("sni_routes.cfg")
def each_route_has_its_own_header_and_fails_alone(s):
    names = "MAIL.example.org", "www.example.org", "a.b.example.org", "example.org", None
    assert s.by_name(*names) == ["A+", "B", "B", "C", "C"]
    assert s.connect(b"SSH-2.0-OpenSSH_9.2\r\n")[0] == "C"
    s.servers["A"].refuse()
    assert s.by_name(*names[:2]) == ["-", "B"]


@story("first_bytes.cfg")
def first_bytes_select_the_server_and_a_silent_client_waits_for_its_own(s):
    assert s.by_name("example.org") == ["B"]
    assert [s.connect(says)[0] for says in (b"SSH-2.0\r\n", b"hello\n", b"QUIT\n")] == list("AC-")
    silent = s.connect_silently()
    wait_until(lambda: s.servers["A"].clients == 2, WAIT, "the silent client has its server")
    silent.sendall(b"hello\n")
    assert silent.recv(1) == b"A"


@story("nbsrv.cfg")
def another_backend_serves_while_the_first_has_no_server(s):
    assert s.clients(2) == "AA"
    s.set_health("A", False)
    assert s.clients(4) == "BBCC"
    s.set_health("A", True)
    assert s.clients(2) == "AA"


@story("use_server.cfg")
def the_clients_of_a_server_that_is_down_get_the_others(s):
    assert s.by_name("a.example.org", "example.org") == ["A", "B"]
    s.set_health("A", False)
    assert s.by_name("a.example.org") == ["B"]


@story("track.cfg")
def a_server_follows_the_check_of_the_one_that_it_tracks(s):
    s.servers["A"].healthy = False
    at_a = s.hold("A")
    s.servers["C"].healthy = False
    s.wait_down("A")
    wait_cut(at_a)
    at_b = s.hold("B")
    s.servers["C"].healthy = True
    s.wait_up("A")
    assert s.clients(2) == "AA" and lives(at_b)
    assert s.servers["A"].clients == 3


# --- nginx ----------------------------------------------------------------------------------------


@story("weights.conf")
def one_refusal_takes_a_server_out_for_a_while(s):
    held = dict(s.connect() for _ in range(3))
    assert s.clients(6) == "AAAABB"
    s.servers["A"].refuse()
    assert s.clients(2) == "BB"
    s.wait_down("A")
    s.servers["A"].listen()
    assert s.clients(4) == "BBBB" and lives(held["A"])


@story("least_conn.conf")
def a_silent_host_is_left_out_after_its_first_client(s):
    with s.silence("A"):
        assert set(s.clients(3)) == {"B", "C"}
        s.wait_down("A")
    assert set(s.clients(5)) == {"B", "C"}


@story("backup.conf")
def the_backup_serves_at_once_and_keeps_its_connections(s):
    assert s.clients(2) == "AA"
    s.servers["A"].refuse()
    at_b = s.hold("B")
    s.servers["A"].listen()
    wait_until(lambda: s.clients(1) == "A", WAIT, "the server returns", 0.2)
    assert s.clients(3) == "AAA" and lives(at_b)


@story("one_try.conf")
def the_backup_serves_only_after_max_fails(s):
    s.servers["A"].refuse()
    assert s.clients(2) == "--"
    s.wait_down("A")
    assert s.clients(2) == "BB"


@story("hostnames.conf")
def a_leading_dot_matches_at_any_depth(s):
    names = "mail.example.org", "example.org", "a.b.example.org", "badexample.org", None
    assert s.by_name(*names) == ["A", "B", "B", "C", "C"]
    assert s.connect(b"SSH-2.0-OpenSSH_9.2\r\n")[0] == "C"
    s.servers["A"].refuse()
    assert s.by_name(names[0]) == ["-"]
    # A group's only server is never left out.
    s.servers["A"].listen()
    assert s.by_name(names[0]) == ["A"]


@story("preread.conf")
def a_silent_client_is_closed_and_gets_no_server(s):
    assert s.by_name("example.org") == ["B"] and s.connect(b"SSH-2.0\r\n")[0] == "A"
    assert s.connect(b"")[0] == "-" and s.servers["A"].clients == 1


@story("udp.conf")
def a_closed_port_loses_one_datagram(s):
    assert s.datagrams(4) == "AABB"
    s.servers["A"].refuse()
    assert s.datagrams(2) == "-B"
    s.servers["A"].listen()
    assert s.datagrams(4) == "BBBB"


@pytest.mark.parametrize("start", [start_original, start_imported], ids=["original", "imported"])
@pytest.mark.parametrize("name", sorted(file.name for file in FILES.iterdir()))
def test_the_same_servers_get_the_clients_and_the_same_connections_are_cut(ready_to_test, folder,
                                                                           name, start):
    with contextlib.ExitStack() as stack:
        STORIES[name](Stage(stack, folder, start, FILES / name))
