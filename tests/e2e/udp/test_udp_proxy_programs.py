# SPDX-License-Identifier: MIT
"""dnsdist and Unbound read the PROXY header of datagrams. Their answers depend on the client."""
import contextlib

import pytest

from lbtest import udp
from lbtest.net import CLIENT_ADDR, LB_ADDR
from lbtest.process import wait_until
from lbtest.udp_programs import Site, dig

NAME = "who.example.org"


def dnsdist(site, host):
    config = site.folder / f"dnsdist-{host}.conf"
    config.write_text(f"""
        setSecurityPollSuffix("")
        setLocal("{host}:53")
        setACL({{"0.0.0.0/0", "::/0"}})
        setProxyProtocolACL({{"0.0.0.0/0"}})
        addAction(makeRule("{CLIENT_ADDR[4]}/32"), SpoofAction("192.0.2.4"))
        addAction(makeRule("{CLIENT_ADDR[6]}/128"), SpoofAction("192.0.2.6"))
        addAction(AllRule(), RCodeAction(DNSRCode.NOERROR))
    """)
    return "dnsdist", "--supervised", "--disable-syslog", "-C", config


def unbound(site, host):
    config = site.folder / f"unbound-{host}.conf"
    config.write_text(f"""
        server:
            interface: {host}
            proxy-protocol-port: 53
            username: ""
            chroot: ""
            pidfile: ""
            use-syslog: no
            module-config: iterator
            access-control: 0.0.0.0/0 allow
            access-control: ::/0 allow
            local-zone: . always_nodata
    """ + "".join(f"""
        server:
            access-control: {CLIENT_ADDR[family]}/{bits} allow
            access-control-view: {CLIENT_ADDR[family]}/{bits} v{family}
        view:
            name: v{family}
            local-zone: . static
            local-data: "{NAME} A 192.0.2.{family}"
    """ for family, bits in ((4, 32), (6, 128))))
    return "unbound", "-d", "-c", config


@pytest.mark.parametrize("server", [dnsdist, unbound])
def test_a_name_server_knows_the_client_and_passes_the_check(ready_to_test, folder, server):
    with contextlib.ExitStack() as stack:
        site = Site(udp.GRAFT, folder, stack)
        for host in site.hosts:
            site.serve(server.__name__, f"{host}:53", *server(site, host))
        d = site.balance("dns.yaml", proxy_protocol="v2",
                         backends=[f"{host}:53" for host in site.hosts],
                         health_check={"protocol": "dns", "initial": "unknown"})
        wait_until(lambda: d.metric("l4lb_backend_health_status", rule="dns-udp") == 2, 20,
                   "the checks pass", every=0.1)
        for family in 4, 6:
            answers = dig(site, "+short", *[NAME] * 4, server=LB_ADDR[family])
            assert answers.split() == [f"192.0.2.{family}"] * 4
        d.stop(40)
