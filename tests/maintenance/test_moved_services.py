"""Whether a repeated drain may undrain its node for a service that an earlier drain has moved."""

import pytest

from polity_cli.consensus.tenure import PAUSED
from polity_cli.maintenance.moved_services import MovedServices


@pytest.mark.parametrize(("holder", "stays_drained"), [("n2", False), (PAUSED, True)])
def test_a_pause_is_no_failed_start(simulated, holder, stays_drained):
    session = simulated(3).session("n1")
    for node in ("n1", holder):
        session.elect("db", as_node=node)
        session.recall("db")
    since_move = [entry for entry in session.tenures("db") if entry.term > 1]
    services = MovedServices("n1")
    services._adopt(session, "db", since_move, {})
    services.fail("db", "no standby has started it")
    assert services.failure.was_settled == stays_drained
