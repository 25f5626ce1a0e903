# SPDX-License-Identifier: MIT
"""The workloads of `make bench` and `make bench-balancer`. Each is a row of their table."""

from dataclasses import dataclass

PROTOCOLS = {"plain": "", "sni": "routed by SNI", "proxy": "incoming PROXY header",
             "tls": "terminated TLS", "udp": ""}
# The kinds of traffic in tests/bench/load/client.c.
TRAFFICS = {"web": "everyday traffic", "new": "short connections",
            "kept": "requests on kept connections", "bulk": "downloads of 1 MB"}
BACKENDS_MAX = 100


@dataclass(frozen=True)
class Workload:
    """A job is a connection, a UDP flow, or a request on a kept connection."""
    protocol: str
    traffic: str
    rate: int  # jobs a second
    backends: int

    @property
    def is_udp(self) -> bool:
        return self.protocol == "udp"

    @property
    def title(self) -> str:
        words = ["UDP flows" if self.is_udp else TRAFFICS[self.traffic], PROTOCOLS[self.protocol],
                 f"{self.rate:,}/s", f"{self.backends} backends"]
        return ", ".join(filter(None, words))


# The table of the README.
USUAL = {
    "web-10": Workload("plain", "web", 10, 2),
    "web-100": Workload("plain", "web", 100, 100),
    "web-700": Workload("plain", "web", 700, 20),
    "sni": Workload("sni", "web", 400, 20),
    "proxy": Workload("proxy", "web", 400, 20),
    "tls": Workload("tls", "web", 100, 20),
    "connections": Workload("plain", "new", 2000, 10),
    "keepalive": Workload("plain", "kept", 8000, 10),
    "download": Workload("plain", "bulk", 80, 2),
    "udp-800": Workload("udp", "new", 800, 8),
    "udp-8000": Workload("udp", "new", 8000, 8),
}
WORKLOADS = USUAL | {
    "sni-connections": Workload("sni", "new", 1000, 10),
    "proxy-connections": Workload("proxy", "new", 1000, 10),
    "tls-connections": Workload("tls", "new", 300, 10),
    "tls-keepalive": Workload("tls", "kept", 5000, 10),
    "tls-download": Workload("tls", "bulk", 80, 2),
}
