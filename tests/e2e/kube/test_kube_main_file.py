# SPDX-License-Identifier: MIT
"""Mistakes in lb.yaml are logged, and cost no Service its rules."""
import json

from lbtest.daemon import rule
from lbtest.kube import wait
from lbtest.kube_net import NODE_ADDR, POOL

ADDR = NODE_ADDR[1][4]


def test_changes_take_effect_when_a_broken_main_file_is_mended(kube):
    node = kube.node().start()
    web = kube.service("web")
    kube.wait_served("a", ADDR)
    good = node.daemon.config.read_text()
    node.daemon.config.write_text(good.replace("workers", "wrokers"))
    web.set_pods("b")
    wait(lambda: "wrokers" in node.log, "lb-kube tells why the reload was refused")
    assert kube.served(ADDR) == "a"
    node.daemon.config.write_text(good)
    kube.wait_served("b", ADDR)


def test_a_new_rule_that_contradicts_a_running_service_does_not_close_it(kube):
    node = kube.node().start()
    web, other = kube.service("web"), kube.service("next", [81])
    kube.settle(web, other)
    good = json.loads(node.daemon.config.read_text())
    node.daemon.configure({**good, "rules": [
        *good["rules"], rule("default.web.tcp80", "127.0.0.1:9093", ["127.0.0.1:9091"])]})
    other.set_pods("b")
    wait(lambda: "refuses to reload" in node.log, "lb-kube tells of the refusal")
    assert kube.served(ADDR) == "a"
    node.daemon.configure(good)
    kube.wait_served("b", ADDR, 81)


def test_a_missing_include_is_logged(kube):
    node = kube.node(include=[]).start()
    kube.service("web")
    wait(lambda: "lacks an `include`" in node.log, "lb-kube tells what is missing")
    node.daemon.configure({**json.loads(node.daemon.config.read_text()),
                           "include": str(node.output)})
    kube.wait_served("a", ADDR)


def test_lb_kube_does_not_need_to_read_the_main_file(kube, folder):
    web = kube.service("web")
    node = kube.node().spawn("--config", folder / "missing.yaml", "--pool", POOL)
    node.wait_ready()
    wait(node.rules, "the rule is written")
    assert not kube.all_events(web)
    node.daemon.start()
    kube.wait_served("a", web.address())


def test_wrong_defaults_cost_no_working_service_its_rule(kube):
    node = kube.node().start()
    dns = kube.service("dns", ["UDP/80"])
    kube.wait_served("a", dns.address(), 80, "UDP")
    # Only a UDP rule needs a protocol for its check.
    node.daemon.configure({**json.loads(node.daemon.config.read_text()),
                           "defaults": {"health_check": {"interval_ms": "2s"}}})
    dns.set_pods("ab")
    wait(lambda: "refuses to reload" in node.log, "lb-kube has logged the refusal")
    assert kube.served(dns.address(), 80, "UDP") == "a"
    # A new pod has no daemon yet, and sees only the listeners of the old one.
    node.stop()
    node.start("--socket", node.folder / "absent.sock")
    assert "default.dns.udp80" in node.rules()
