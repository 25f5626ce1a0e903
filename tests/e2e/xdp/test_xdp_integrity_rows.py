# SPDX-License-Identifier: MIT
"""
The rows of lbtest/rows/ that are about established flows give the same results with
`graft: {hook: xdp}`: headers, source addresses, time limits, drains, firewalls and TCP options.
XDP must forward for each client of a row that the kernel serves.
"""
import pytest

from lbtest import lane as lanes, xdp as xdps
from lbtest.daemon import rule
from lbtest.grafting import endpoint
from lbtest.net import BACKEND_ADDR, LB_ADDR
from lbtest.rows import ends, hosts, keys, outages, peers, ports, tcp
from lbtest.rows.keys import files  # a fixture
from lbtest.scene import Scene, play
from lbtest.talk import Talk

TABLES = {**keys.table, **hosts.table, **tcp.table, **peers.table, **ends.table, **outages.table,
          "backend_without_a_port": ports.table["ipv4"]}
# {acceleration: rows}
ROWS = {"auto": ["proxy_protocol_v2", "source_client", "idle_ms", "backend_without_a_port"],
        "graft": ["drain_ms", "entries_during_and_after_a_connection"]}
LONG_ROWS = {
    "auto": ["proxy_protocol", "drain_ms", "entries_during_and_after_a_connection", "ipv6_accept",
             "max_lifetime_ms", "a_client_vanishes", "on_down_and_on_up", "upgrade",
             "ban_of_an_open_connection", "without_tcp_timestamps", "without_tcp_window_scaling",
             "backends_are_asked_for_ecn", "fragments_of_the_client_come_later",
             "the_last_acknowledgement_is_lost", "kill_resets_the_client",
             "retransmissions_to_a_dead_host_are_no_activity", "a_backend_stops_in_the_handshake",
             *outages.table],
    "graft": ["proxy_protocol_v2", "accept_proxy_protocol", "source_client", "idle_ms",
              "half_closed_ms", "acl_cut_existing", "fragments_of_the_backend_come_later"]}


class XdpScene(Scene):
    """A second rule opens the pairs of interfaces, so that the row's rule has only its clients."""
    checked = 0  # clients whose packets XDP has forwarded

    def new_net(self):
        return xdps.XdpNet()

    def _trial_rule(self):
        return (LB_ADDR[self.family], 80), (BACKEND_ADDR[self.family], 8080)

    def _config(self):
        config, (listen, backend) = super()._config(), self._trial_rule()
        config["graft"].update(xdps.HOOK)
        config["rules"].append(rule("trial", endpoint(*listen), [endpoint(*backend)],
                                    acceleration=lanes.NAT))
        return config

    def start_again(self):
        def talk_once():
            with Talk(self.net, *self._trial_rule()) as talk:
                for _ in range(20):
                    talk.exchange(1000)
                talk.finish()
        super().start_again()
        xdps.warm(self.daemon, talk_once)

    def lines(self):
        return self.daemon.flows("r")

    def _note_path(self, client):
        super()._note_path(client)
        if client.carrier in (lanes.NAT, lanes.GRAFT):
            with xdps.forwards(self.daemon, 3):
                for _ in range(4):
                    assert client.echo(1000) == "echo", client
            self.checked += 1

    def finish(self):
        assert self.checked and not xdps.fallbacks(self.daemon)
        super().finish()


@pytest.mark.parametrize("row,acceleration", [
    pytest.param(row, acceleration, marks=marks)
    for table, marks in ((ROWS, ()), (LONG_ROWS, pytest.mark.long))
    for acceleration, rows in table.items() for row in rows])
def test_a_row_has_the_same_result_at_xdp(ready_to_test, folder, row, acceleration):
    play(TABLES[row], folder, acceleration, XdpScene)
