# SPDX-License-Identifier: MIT
"""UDP to an address that a route makes local (`ip route add local`), on every path."""
import pytest

from lbtest.grafting import endpoint, sysctls
from lbtest.net import CLIENT, LB, LB_ADDR
from lbtest.scenarios.udp_hosts import FAMILIES
from lbtest.udp import LISTEN

PREFIX = {4: "10.99.0.0/16", 6: "fd99::/64"}
ONE = {4: "10.99.0.5", 6: "fd99::5"}
ANY = {4: "0.0.0.0", 6: "::"}


@FAMILIES
@pytest.mark.parametrize("listen", [ANY, ONE], ids=["any", "one"])
def test_a_client_is_answered_from_that_address_and_takes_the_path(udp, family, listen):
    for side, text in ((LB, f"local {PREFIX[family]} dev lo"),
                       (CLIENT, f"{PREFIX[family]} via {LB_ADDR[family]}")):
        udp.net.ip(side, f"route add {text}")
        udp.at_end(udp.net.ip, side, f"route del {text}")
    if listen is ONE:
        udp.enter(sysctls(udp.net, [(LB, "net.ipv6.ip_nonlocal_bind", 1)]))
    udp.serve(1, family)
    udp.start(udp.rule(listen=endpoint(listen[family], LISTEN), family=family))
    udp.check_path(udp.client(family, to=ONE[family]))
