# SPDX-License-Identifier: MIT
"""
A kernel refuses a program of the path nat: the daemon serves all clients over the other paths, and
its log has the verifier's reason.
"""
import pytest

from lbtest import graft
from lbtest.daemon import NO_LEASE, rule
from lbtest.faults import Faults
from lbtest.net import BACKEND_ADDR, LB_ADDR

LISTEN, BACK = 6945, 7945
CONFIG = {"graft": NO_LEASE,
          "rules": [rule("r", f"{LB_ADDR[4]}:{LISTEN}", [f"{BACKEND_ADDR[4]}:{BACK}"],
                         acceleration="nat")]}


def site(d):
    return graft.Site(d, (LB_ADDR[4], LISTEN), (BACKEND_ADDR[4], BACK))


def refuse(folder, program):
    """Returns the command prefix of a daemon whose kernel refuses <program>."""
    faults = Faults(folder)
    faults.refuse(program)
    return faults.wrap


def assert_served_by_the_daemon(to):
    assert ("nat is not in service: BPF program is too large. Processed 1000001 insn; "
            "new connections go through the daemon") in to.daemon.log
    flow = to.graft()
    flow.ping(500)
    flow.close()
    line = to.daemon.wait_flows(1)[0]
    assert (line["carrier"], line["reason"]) == ("graft", "done"), line


@pytest.mark.parametrize("program", ["tc_nat_open", "tc_nat_syn", "tc_nat_filter", "tc_nat_witness",
                                     "tc_nat_answer", "tc_nat_sweep"])
def test_clients_are_served_without_the_programs_of_the_path(daemon, folder, program):
    with site(daemon(CONFIG, wrap=refuse(folder, program)).start()) as to:
        assert_served_by_the_daemon(to)


def test_the_path_of_an_earlier_daemon_begins_no_more_connections(daemon, folder):
    """Nobody would tell that path about changes of backends."""
    d = daemon(CONFIG).start()
    with site(d) as to:
        old = to.open()
        old.ping(100)
        d.crash()
        d.command = [*refuse(folder, "tc_nat_open"), *d.command]
        d.start()
        assert_served_by_the_daemon(to)
        old.ping(100)
