# SPDX-License-Identifier: MIT
"""/readyz?rule=NAME and `lbctl ready RULE` follow the backends of a rule, and agree."""
import http.client
import signal
from urllib.parse import quote

from lbtest.nat import serve  # pylint: disable=unused-import
from lbtest.nat import LISTEN, addr, nat_rule
from lbtest.net import LB
from lbtest.process import wait_until
from lbtest.takeover import successor, wait_ended

CHECKED = {"acceleration": "relay",
           "health_check": {"interval_ms": 100, "timeout_ms": 1000, "fall": 1, "rise": 1}}


def get(net, d, path):
    def fetch():
        connection = http.client.HTTPConnection(*d.metrics_addr, timeout=5)
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    return net.call(LB, fetch)


def expect(net, d, name, status, text="ready"):
    path = "/readyz?rule=" + quote(name, safe="")
    wait_until(lambda: get(net, d, path)[0] == status, 10, lambda: str(get(net, d, path)))
    body, done = get(net, d, path)[1], d.lbctl("ready", name)
    assert text in body
    assert done.returncode == (status != 200) and not done.stdout
    assert status == 200 or body in done.stderr


def test_readiness_follows_the_backends_through_reload_upgrade_and_stop(net, daemon, serve):
    backend = serve(0)
    config = {"shutdown_delay_ms": 600000,
              "rules": [nat_rule([addr(0), addr(1)], "a & b", **CHECKED),
                        nat_rule([addr(1)], "dead", LISTEN + 1, **CHECKED)]}
    d = daemon(config).start()
    expect(net, d, "dead", 503, "1 down, 0 drained or disabled")
    expect(net, d, "a & b", 200)
    expect(net, d, "a", 404, "no rule has this name")
    assert get(net, d, "/readyz") == (200, "ready\n") and not d.lbctl("ready").returncode
    assert get(net, d, "/readyz?rule=a+%26+b&rule=dead")[0] == 503
    for out, back in ("drain", "undrain"), ("disable", "enable"):
        d.ctl(out, "a & b", addr(0))
        expect(net, d, "a & b", 503, "1 drained or disabled")
        d.ctl(back, "a & b", addr(0))
        expect(net, d, "a & b", 200)
    backend.close()
    expect(net, d, "a & b", 503, "2 down")
    serve(0)
    expect(net, d, "a & b", 200)
    config["rules"][1]["name"] = "renamed"
    d.configure(config)
    d.ctl("reload")
    expect(net, d, "dead", 404, "no rule")
    expect(net, d, "renamed", 503)
    old = d
    with successor(old) as d:
        wait_ended(old)
        assert get(net, d, "/readyz?rule=renamed")[0] == 503
        assert get(net, d, "/readyz?rule=a+%26+b")[0] == 200
        d.process.signal(signal.SIGTERM)
        expect(net, d, "a & b", 503, "was told to stop")
        assert get(net, d, "/readyz") == (503, "not ready\n")
        d.stop()


def test_a_rule_is_ready_while_one_of_its_routes_is(net, daemon, serve):
    serve(0)
    routes = [{"names": ["up.example"], "backends": [addr(0)]},
              {"names": ["down.example"], "backends": [addr(1)]}]
    d = daemon({"rules": [nat_rule([addr(2)], sni=routes, **CHECKED)]}).start()
    expect(net, d, "r/down.example", 503, "rule r/down.example")
    expect(net, d, "r/up.example", 200)
    expect(net, d, "r", 200)
    d.ctl("disable", addr(0))
    expect(net, d, "r", 503, "2 down, 1 drained or disabled")
    d.stop()
