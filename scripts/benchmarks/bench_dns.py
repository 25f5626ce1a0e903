# SPDX-License-Identifier: MIT
"""DNS questions to NSD, each from a new port. Only an answer with the address counts."""

import json
import os

import bench_net
import bench_tools
from bench_net import BACKEND, CLIENT, Net
from bench_turns import Figures

PORT = 5300  # of the load balancer and of the backends
OPEN = 32  # questions at a time
NAME = "host.bench.test"
ZONE = f"""$TTL 300
bench.test. SOA {NAME}. root.bench.test. 1 300 300 300 300
bench.test. NS {NAME}.
{NAME}. A 192.0.2.53
"""


def write(net: Net, name: str, text: str) -> str:
    path = os.path.join(os.path.abspath(net.run_dir), name)
    with open(path, "w", encoding="ascii") as file:
        file.write(text)
    return path


def serve(net: Net, addresses: tuple[str, ...]) -> None:
    """Starts NSD on <addresses>. The backend has the first one already."""
    for addr in addresses[1:]:
        bench_net.ip("-n", net.name(BACKEND), "addr", "add", f"{addr}/24", "dev", "eth0",
                     "noprefixroute")
    folder = os.path.abspath(net.run_dir)
    server = {"port": PORT, "server-count": 1, "rrl-ratelimit": 0, "username": "",
              "database": "", "pidfile": "", "xfrdfile": "", "xfrdir": folder,
              "zonelistfile": os.path.join(folder, "zones")}
    lines = ["server:", *(f"  ip-address: {addr}" for addr in addresses),
             *(f"  {key}: {json.dumps(value)}" for key, value in server.items()),
             "remote-control:", "  control-enable: no",
             "zone:", "  name: bench.test", f'  zonefile: "{write(net, "zone", ZONE)}"', ""]
    proc = net.start(BACKEND, [bench_tools.need("nsd", "nsd"), "-d", "-c",
                               write(net, "nsd.conf", "\n".join(lines))], "backend")
    net.await_listen(proc, [PORT])  # NSD serves TCP too


def ask(net: Net, server: str, seconds: float) -> Figures:
    """Returns the `count` of answers, their `seconds`, `lost` questions and `errors`."""
    argv = [bench_tools.built("tests/e2e/dns_load"), NAME, str(PORT), str(seconds), str(OPEN)]
    said: Figures = json.loads(net.run(CLIENT, [*argv, server], seconds + 30))
    return said
