# SPDX-License-Identifier: MIT
"""What the daemon and its BPF programs count of the flows on the path nat."""
import json

from .process import run, wait_until


def counted(d, what):
    return int(d.metric("l4lb_nat_connections_total", what=what))


def shared_backends(d):
    """The entries of backends that the kernel's program has, as (port, flows, half)."""
    dump = json.loads(run("bpftool", "-j", "map", "dump", "pinned",
                          d.pin_dir / "lb_nat_backends").stdout)
    entries = [e["formatted"]["value"] for e in dump]
    return [(e["port"], e["flows"], e["half"]) for e in entries if e["flows"] or e["half"]]


def check_nothing_left(d):
    """No connection is open any more: neither the daemon nor the program may count one."""
    wait_until(lambda: not d.grafted(), 10, lambda: f"{d.grafted()} pairs are in use", every=0.1)
    wait_until(lambda: not shared_backends(d), 5, lambda: f"{shared_backends(d)} are left",
               every=0.2)
    for name in ("l4lb_active_connections", "l4lb_backend_active_connections"):
        wait_until(lambda name=name: d.metric(name) == 0, 5, lambda name=name: f"{name}: "
                   f"{[(k, v) for k, v in d.metrics().items() if k[0] == name and v]}", every=0.1)
    open_now = {b["backend"]: b["flows"] for b in d.ctl("backends")["backends"]}
    assert not any(open_now.values()), open_now
    assert not d.live_flows()
