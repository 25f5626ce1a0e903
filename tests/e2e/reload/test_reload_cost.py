# SPDX-License-Identifier: MIT
"""
A reload leaves unchanged rules alone, and still looks at what their text does not tell. The tests
count calls of the daemon, and measure no time.
"""
import contextlib
import ctypes
import json
import os
import re
import struct
from pathlib import Path

import pytest

from lbtest.backends import Backend
from lbtest.clients import attempt
from lbtest.faults import Faults
from lbtest.net import CLIENT_ADDR, LB_ADDR
from lbtest.process import SAN, wait_until
from lbtest.reloading import (  # echo is a fixture
    BACK, LISTEN, addr, config, echo, one, reload, shares)
from lbtest.tls_rule import ca, pair  # fixtures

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
    A new backend set with its Maglev table takes more than ten blocks of the heap. A rule with
    a text that may name an interface is read anew in each reload, so the two counts differ by the
    backend sets alone.
    """
    keys = {"protocol": protocol, "balance": "source_hash",
            "deny_list_file": str(folder / "denied%lo:")}
    (folder / "denied%lo:").write_text("192.0.2.0/24\n")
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


def list_maps(d):
    """The ids of the maps of access lists that the daemon has open."""
    infos = []
    for path in Path(f"/proc/{d.pid}/fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):  # it has been closed meanwhile
            infos.append(path.read_text())
    return {re.search(r"map_id:\s+(\d+)", i)[1] for i in infos if "map_flags:\t0x1400\n" in i}


def test_a_list_in_defaults_has_its_maps_once_and_keeps_them(daemon, net, folder, echo):
    def with_list(first):
        rules = (one(f"r{i}", i, (0, 1) if i else first, acceleration="auto") for i in range(20))
        return config(*rules, workers=1, defaults={"deny_list_file": str(denied)})

    denied = folder / "denied"
    denied.write_text("192.0.2.0/24\n")
    faults = Faults(folder)
    d = daemon(with_list((0, 1)), wrap=faults.wrap).start()
    before = list_maps(d)
    assert min(faults.count("bpf", lambda b=b: reload(d, with_list((0, b)))) for b in (2, 3)) < 20
    assert list_maps(d) == before
    denied.write_text(CLIENT_ADDR[4] + "\n")
    assert d.lbctl("reload").stdout.count("deny_list_file") == 20
    assert len(list_maps(d) - before) == len(before - list_maps(d)) == 2
    assert attempt(net, (LB_ADDR[4], LISTEN + 19), CLIENT_ADDR[4]) == "silence"
    d.stop()


def test_spoilt_files_block_a_reload_but_no_edit(daemon, net, folder, pair):
    files = {name: folder / name for name in ("denied", "password", "cert", "key", "ca")}
    for name, text in (("denied", "192.0.2.1\n"), ("password", "word\n"),
                       ("cert", pair.cert.read_text()), ("key", pair.key.read_text()),
                       ("ca", pair.cert.read_text())):
        files[name].write_text(text)
    keys = {"deny_list_file": str(files["denied"]),
            "tls": {"cert": str(files["cert"]), "key": str(files["key"])},
            "backend_tls": {"ca": str(files["ca"]), "name": "a.example"},
            "health_check": {"protocol": "redis", "password_file": str(files["password"])}}
    d = daemon(config(one("a", 0, **keys), one("b", 1, **keys))).start()
    for path in files.values():
        path.write_text("<html>\n429\n")
    d.ctl("reload", code=1)
    for words in (("add", "a", addr(3)), ("remove", "b", addr(0)), ("revert",)):
        d.ctl(*words)
    assert d.count_log("reload: rule .*: backends: ") == 4 == d.count_log("reload: rule ")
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
