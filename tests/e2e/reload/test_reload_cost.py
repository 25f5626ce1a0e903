# SPDX-License-Identifier: MIT
"""
A reload leaves unchanged rules alone, and still looks at what their text does not tell. The tests
count calls of the daemon, and measure no time.
"""
import ctypes
import json
import os
import struct

import pytest

from lbtest.backends import Backend
from lbtest.faults import Faults
from lbtest.process import SAN, wait_until
from lbtest.reloading import BACK, addr, config, echo, one, reload, shares  # echo is a fixture

RULES = 200
IN_OPEN, IN_CLOSE_NOWRITE = 0x20, 0x10


def many(first=(0, 1), **keys):
    """RULES rules, of which the first one has the backends <first>."""
    return config(*(one(f"r{i}", i, (0, 1) if i else first, **keys) for i in range(RULES)),
                  workers=1)


def calls_of_a_change(d, faults, call, **keys):
    """
    How often the daemon makes <call> when one backend is replaced. Its timers make calls too, so
    the least of three changes counts.
    """
    return min(faults.count(call, lambda b=b: reload(d, many((0, b), **keys))) for b in (2, 3, 1))


def test_unchanged_rules_cost_no_socket_options_and_no_route_look_ups(daemon, net, folder, echo):
    faults = Faults(folder)
    d = daemon(many(acceleration="auto"), wrap=faults.wrap).start()
    for call in ("setsockopt", "sendto", "bpf"):
        assert calls_of_a_change(d, faults, call, acceleration="auto") < RULES, call
    assert shares(net, 4) == shares(net, 4, listen=RULES - 1) == {0: 2, 1: 2}
    # The count does see the work for rules that have changed.
    keepalive = many(acceleration="auto", timeouts={"keepalive_ms": 9000})
    assert faults.count("setsockopt", lambda: reload(d, keepalive)) >= RULES
    d.stop()


@pytest.mark.skipif(SAN, reason="a sanitizer's heap is its own")
@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_unchanged_rules_keep_their_backends_and_tables(daemon, folder, protocol):
    """
    A new backend set with its Maglev table takes more than ten blocks of the heap. A rule with a
    list file is read anew in each reload, so the two counts differ by the backend sets alone.
    """
    (folder / "denied").write_text("192.0.2.0/24\n")
    keys = {"protocol": protocol, "balance": "source_hash",
            "deny_list_file": str(folder / "denied")}
    faults = Faults(folder)
    d = daemon(many(**keys), wrap=faults.wrap).start()
    kept = calls_of_a_change(d, faults, "malloc", **keys)
    changed = many(hash_by="host", **keys)
    assert faults.count("malloc", lambda: reload(d, changed)) > kept + 10 * RULES
    d.stop()


@pytest.mark.skipif(SAN, reason="a sanitizer's heap is its own")
def test_unchanged_files_are_not_parsed_and_their_rules_not_read(daemon, net, folder, echo):
    """A dry run does all of that, so it tells how many blocks of the heap that takes."""
    def write(i, back):
        (folder / f"{i}.yml").write_text(json.dumps({"rules": [one(f"r{i}", i, back)]}))

    for i in range(RULES):
        write(i, (0, 1, 2, 3))
    faults = Faults(folder)
    d = daemon(config(one("main", RULES), include=f"{folder}/*.yml", workers=1),
               wrap=faults.wrap).start()
    reading = faults.count("malloc", lambda: d.ctl("reload", "--dry-run"))
    write(7, (2, 3))
    assert faults.count("malloc", lambda: reload(d)) < reading / 4
    assert shares(net, 4, listen=7) == {2: 2, 3: 2}
    assert shares(net, 4, listen=8) == {0: 1, 1: 1, 2: 1, 3: 1}
    d.stop()


def count_opens(path, action):
    """How often any process opens <path> during action()."""
    libc = ctypes.CDLL(None)
    fd = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        # The kernel joins equal events that follow each other, so closes are watched too.
        assert libc.inotify_add_watch(fd, bytes(path), IN_OPEN | IN_CLOSE_NOWRITE) > 0
        action()
        events = struct.iter_unpack("iIII", os.read(fd, 4096))
        return sum(mask == IN_OPEN for _, mask, _, _ in events)
    finally:
        os.close(fd)


def test_lbctl_reload_reads_the_file_once_and_reports_what_it_found(daemon):
    d = daemon(config(one())).start()
    d.configure(config(one(back=(1,))))

    def reload_and_wait():
        assert f"rule r: backends: + {addr(1)}\n" in d.lbctl("reload").stdout
        d.check_idle()

    assert count_opens(d.config, reload_and_wait) == 1
    d.stop()


def test_the_watch_of_reload_on_change_does_not_read_the_file_for_a_reload(daemon):
    d = daemon(config(one(), reload_on_change=True)).start()
    assert count_opens(d.config, lambda: d.ctl("reload")) == 1
    d.stop()


def test_the_checks_of_an_unchanged_rule_go_on_and_get_a_new_password(daemon, net, folder):
    heard = []

    def redis(conn, stop):
        heard.append(conn.recv(1000))
        conn.sendall(b"-WRONGPASS\r\n")

    password = folder / "password"
    password.write_text("first\n")
    check = {"protocol": "redis", "interval_ms": 50, "password_file": str(password)}
    server = Backend(net, BACK, redis)
    try:
        d = daemon(config(one(health_check=check))).start()
        for word in ("first", "second", "second"):
            password.write_text(word + "\n")
            reload(d)
            heard.clear()
            wait_until(lambda w=word: any(w.encode() in h for h in heard), 10, f"{word} is sent")
        d.stop()
    finally:
        server.close()
