# SPDX-License-Identifier: MIT
"""
reload_on_change: each change of the file causes exactly one reload, however it was written. That
includes the way of a Kubernetes ConfigMap.
"""
import json
import os
import select
import shutil
import signal
import ssl
import time

import pytest

from lbtest import certs, machine, reloading, tls
from lbtest.net import LB_ADDR
from lbtest.process import run, wait_until
from lbtest.reloading import echo, one, outcomes, reload, where  # echo is a fixture


def config(*rules, **top):
    return reloading.config(*rules, acceleration="relay", **top)


def in_place(d, text):
    d.config.write_text(text)


def renamed_over(d, text):
    new = d.config.with_suffix(".new")
    new.write_text(text)
    new.rename(d.config)


def as_vim(d, text):
    """With backupcopy=no vim renames the old file, writes a new one, and deletes the old one."""
    backup = d.config.with_suffix(".yaml~")
    d.config.rename(backup)
    fd = os.open(d.config, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    os.write(fd, text.encode())
    os.fsync(fd)
    os.close(fd)
    backup.unlink()


def as_sed(d, text):
    d.config.with_suffix(".text").write_text(text)
    run("sed", "-i", "-n", "-e", f"1r {d.config.with_suffix('.text')}", d.config)
    assert json.loads(d.config.read_text()) == json.loads(text)


def deleted_and_written(d, text):
    d.config.unlink()
    time.sleep(0.5)
    d.config.write_text(text)


def written_slowly(d, text):
    with open(d.config, "w") as f:
        for i in range(0, len(text), 1 + len(text) // 4):
            f.write(text[i:i + 1 + len(text) // 4])
            f.flush()
            time.sleep(0.05)


@pytest.mark.parametrize("way", [in_place, renamed_over, as_vim, as_sed, deleted_and_written,
                                 written_slowly])
def test_each_change_of_the_file_causes_one_reload(daemon, net, echo, way):
    keys = {"reload_on_change": True}
    d = daemon({})
    text = [None, None]
    for i in (1, 0):
        d.configure(config(one(back=(i,)), **keys))
        text[i] = d.config.read_text()
    d.start()
    before = machine.process_fds(d.pid)["other"]
    reload(d)
    time.sleep(0.5)
    assert outcomes(d) == 1
    for i in range(4):
        way(d, text[(i + 1) % 2])
        wait_until(lambda: outcomes(d) >= i + 2, 10, lambda: f"change {i}\n{d.log[-1500:]}")
        time.sleep(0.5)
        assert outcomes(d) == i + 2, d.log[-1500:]
        assert where(net) == (i + 1) % 2
    assert d.count_log("not in force") == 0
    wait_until(lambda: machine.process_fds(d.pid)["other"] <= before, 3,
               lambda: f"descriptors: {before} before, now {d.fd_names()}")
    d.check_quiet()
    d.stop()


def test_an_updated_kubernetes_config_map_causes_one_reload(daemon, net, folder, echo):
    """As Kubernetes does: name links to ..data/name, and ..data is switched to a new folder."""
    keys = {"reload_on_change": True}
    home = folder / "map"
    home.mkdir()
    d = daemon(config(one(), **keys))

    def fill(number, back):
        d.configure(config(one(back=(back,)), **keys))
        (home / f"..{number}").mkdir()
        (home / f"..{number}" / "lb.yaml").write_text(d.config.read_text())
        (home / "..next").symlink_to(f"..{number}")
        (home / "..next").rename(home / "..data")

    fill(0, 0)
    (home / "lb.yaml").symlink_to("..data/lb.yaml")
    d.command[d.command.index(d.config)] = home / "lb.yaml"
    d.start()
    assert where(net) == 0
    for i in range(1, 5):
        fill(i, i % 2)
        shutil.rmtree(home / f"..{i - 1}")
        wait_until(lambda: outcomes(d) >= i, 10, lambda: f"swap {i}\n{d.log[-1500:]}")
        time.sleep(0.5)
        assert outcomes(d) == i
        assert where(net) == i % 2
    assert d.count_log("not in force") == 0
    d.stop()


@pytest.mark.parametrize("what", ["pipe", "folder"])
def test_a_configuration_that_is_no_regular_file_is_refused_at_once(daemon, net, echo, what):
    d = daemon(config(one())).start()
    text = d.config.read_text()
    d.config.unlink()
    if what == "pipe":
        os.mkfifo(d.config)
    else:
        d.config.mkdir()
    r = d.lbctl("reload")
    assert r.returncode == 1 and "not a regular file" in r.stderr, r
    reload(d, good=False)
    assert d.count_log("not a regular file") == 2, "each refused reload says why"
    if what == "pipe":
        d.config.unlink()
    else:
        d.config.rmdir()
    d.config.write_text(text)
    reload(d)
    assert where(net) == 0
    d.stop()


def test_included_files_that_come_change_and_go_cause_one_reload_each(daemon, net, folder, echo):
    parts = folder / "conf.d"
    parts.mkdir()
    d = daemon(config(one(), reload_on_change=True))
    d.configure(config(one(back=(1,)), reload_on_change=True))
    second = json.dumps({"rules": json.loads(d.config.read_text())["rules"]})
    d.configure(config(one(), reload_on_change=True))
    main = json.loads(d.config.read_text())
    (parts / "web.yaml").write_text(json.dumps({"rules": main.pop("rules")}))
    d.config.write_text(json.dumps({**main, "include": str(parts)}))
    d.start()

    def expect(count, backend):
        wait_until(lambda: outcomes(d) >= count, 10, lambda: f"change {count}\n{d.log[-1500:]}")
        time.sleep(0.5)
        assert (outcomes(d), where(net)) == (count, backend), d.log[-1500:]

    # Neither a backup nor a file that is about to be written is a change.
    (parts / "web.yaml~").write_text("broken")
    (parts / "web.yaml").write_text("")
    expect(0, 0)
    (parts / "web.yaml").write_text(second)
    expect(1, 1)
    (parts / "new.yaml").write_text("defaults:\n  retrys: 1\n")
    expect(2, 1)
    assert d.count_log("new.yaml:2:3: defaults.retrys: unknown key") == 1
    (parts / "new.yaml").write_text("defaults:\n  retries: 1\n")
    expect(3, 1)
    assert d.count_log("retries: 2 -> 1") == 1
    (parts / "new.yaml").unlink()
    expect(4, 1)
    assert d.count_log("retries: 1 -> 2") == 1

    # As in a ConfigMap: the name links to ..data/name, and ..data is switched.
    for number in (0, 1):
        (parts / f"..{number}").mkdir()
        (parts / f"..{number}" / "map.yaml").write_text(f"defaults: {{retries: {7 + number}}}")
        (parts / "..next").symlink_to(f"..{number}")
        (parts / "..next").rename(parts / "..data")
        if not number:
            (parts / "map.yaml").symlink_to("..data/map.yaml")
        expect(5 + number, 1)
    assert d.count_log("retries: 7 -> 8") == 1
    d.stop()


def test_renewed_certificates_and_new_bans_arrive_by_themselves(daemon, net, folder, echo):
    """As certbot does: the names are links, which are replaced one after the other."""
    authority = certs.Authority(folder)
    old, new = authority.issue("app.example"), authority.issue("app.example")
    live, bans = certs.Pair(folder / "site.crt", folder / "site.key"), folder / "bans"

    def link(name, target):
        name.unlink(missing_ok=True)
        name.symlink_to(target)

    def served():
        try:
            with tls.connect(net, (LB_ADDR[4], reloading.LISTEN),
                             tls.client_context(authority.cert), seconds=1) as conn:
                return ssl.DER_cert_to_PEM_cert(conn.getpeercert(True))
        except OSError:
            return None

    link(live.key, old.key)
    link(live.cert, old.cert)
    bans.touch()
    made = one(tls=live.config(), deny_list_file=str(bans))
    with daemon(config(made, reload_on_change=True)) as d:
        link(live.key, new.key)
        wait_until(lambda: d.count_log("is not in force"), 10, lambda: d.log)
        wait_until(lambda: served() == old.cert.read_text(), 10, lambda: d.log)
        link(live.cert, new.cert)
        wait_until(lambda: served() == new.cert.read_text(), 10, lambda: d.log, 0.1)
        bans.write_text("10.81.0.0/24\n")
        wait_until(lambda: d.count_log("bans has changed") and not served(), 10, lambda: d.log)


def test_reload_and_upgrade_keep_the_environment_and_its_secrets(daemon, net, echo, monkeypatch):
    monkeypatch.setenv("LB_TEST_TOKEN", "sesame")
    d = daemon(config(one()))
    rest = d.config.read_text().lstrip()[1:]

    def write(word):
        d.config.write_text('{defaults: {health_check: {enabled: false, send: !env "'
                            + word + ' ${LB_TEST_TOKEN}"}},' + rest)

    write("AUTH")
    d.start()
    write("LOGIN")
    monkeypatch.delenv("LB_TEST_TOKEN")
    r = d.lbctl("reload")
    assert r.returncode == 0 and '!env "LOGIN ${LB_TEST_TOKEN}"' in r.stdout, r
    assert "sesame" not in r.stdout + d.log
    successor = os.pidfd_open(d.ctl("upgrade")["pid"])
    try:
        assert where(net) == 0
    finally:
        signal.pidfd_send_signal(successor, signal.SIGTERM)
        ended = select.select([successor], [], [], 20)[0]
        os.close(successor)
    assert ended
