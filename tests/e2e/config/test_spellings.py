# SPDX-License-Identifier: MIT
"""A file in the spellings of other balancers serves clients like one in ours."""
from lbtest.reloading import config, echo, one, shares  # echo is a fixture


def test_ordinary_spellings_serve_clients_and_a_reload_to_ours_changes_nothing(daemon, net, echo):
    ours = one(balance="least_connections", timeouts={"connect_ms": 1500}, retries=1)
    ours["listen"] = "0.0.0.0:" + ours["listen"].rsplit(":", 1)[1]
    backend = ours["backends"][0]
    backend = backend["addr"] if isinstance(backend, dict) else backend
    theirs = {**ours, "listen": int(ours["listen"].split(":")[1]), "backends": f"tcp://{backend}",
              "balance": "leastconn", "retries": "1",
              "timeouts": {**ours["timeouts"], "connect_ms": "1.5s"}}
    d = daemon(config(theirs)).start()
    assert shares(net, 4) == {0: 4}
    d.configure(config(ours))
    assert "no changes" in d.lbctl("reload").stdout
    d.stop()
