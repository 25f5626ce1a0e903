# SPDX-License-Identifier: MIT
"""`lbctl reload` shows what changes, applies it, and reports the result."""
import json
import socket
import threading

import pytest

from lbtest.net import LB, LB_ADDR
from lbtest.reloading import (  # echo is a fixture
    LISTEN, config, echo, is_refused, one, shares)


def generation(d):
    return int(d.metric("l4lb_config_generation"))


def test_a_dry_run_shows_the_changes_without_applying_them(daemon, net, echo):
    d = daemon(config(one())).start()
    before = generation(d)
    d.configure(config(one(back=(1,)), one("more", 1)))
    done = d.lbctl("reload", "--dry-run")
    assert done.returncode == 0 and not done.stderr, done
    assert "rule r: backends" in done.stdout and "rule more: added" in done.stdout, done.stdout
    assert "in force" not in done.stdout
    assert generation(d) == before and shares(net, 4) == {0: 4} and is_refused(net, 1)
    d.stop()


def test_the_configuration_is_in_force_when_lbctl_reload_returns(daemon, net, echo):
    d = daemon(config(one())).start()
    before = generation(d)
    d.configure(config(one(back=(1,)), one("more", 1, (2,))))
    done = d.lbctl("reload")
    assert done.returncode == 0, done
    assert f"in force: generation {before + 1}" in done.stdout, done.stdout
    assert shares(net, 4) == {1: 4} and shares(net, 4, listen=1) == {2: 4}
    again = json.loads(d.lbctl("--json", "reload").stdout)
    assert again["applied"] and "no changes" in again["changes"]
    d.stop()


@pytest.mark.parametrize("words", [["reload"], ["reload", "--dry-run"]], ids="-".join)
def test_lbctl_reload_reports_errors_and_changes_nothing(daemon, net, echo, words):
    d = daemon(config(one())).start()
    before = generation(d)
    d.configure(config(one(back=(1,), tiemouts={})))
    done = d.lbctl(*words)
    assert done.returncode == 1 and done.stderr.count("tiemouts: unknown key") == 1, done
    assert generation(d) == before and shares(net, 4) == {0: 4}
    # Whoever watches the daemon learns of a refused reload, whatever has asked for it.
    refused = 0 if "--dry-run" in words else 1
    assert d.metric("l4lb_reloads_total", result="refused") == refused
    assert d.metric("l4lb_last_reload_applied") == 1 - refused
    assert d.count_log("reload: .* is not in force") == refused
    d.stop()


def test_lbctl_reload_reports_errors_that_only_occur_when_applying(daemon, net, echo):
    d = daemon(config(one())).start()
    taken = net.call(LB, socket.create_server, (LB_ADDR[4], LISTEN + 1))
    try:
        d.configure(config(one(), one("more", 1)))
        done = d.lbctl("reload")
    finally:
        taken.close()
    assert done.returncode == 1, done
    said = f"rule more: cannot listen on {LB_ADDR[4]}:{LISTEN + 1}: Address already in use"
    assert f"not in force: {said}; everything stays as it was\n" in done.stderr, done
    d.configure(config(one(), one("more", 1)))
    assert d.lbctl("reload").returncode == 0
    d.stop()


def test_simultaneous_lbctl_reloads_all_get_their_result(daemon, net, echo):
    d = daemon(config(one())).start()
    codes = []
    threads = [threading.Thread(target=lambda: codes.append(d.lbctl("reload").returncode))
               for _ in range(8)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    assert codes == [0] * 8
    d.check_idle()
    d.stop()
