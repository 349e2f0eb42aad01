"""Which moved services a repeated drain is responsible for, and whether it may undrain its node."""

import pytest

from polity_cli.core.consensus.endings import DRAINED, NOT_STARTED
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.roles.run.reasons import ended_with
from polity_cli.services.maintenance.moved_services import MovedServices

BARRED = f"{NOT_STARTED}: n1 is drained"


@pytest.mark.parametrize(("holder", "stays_drained"), [("n2", False), (PAUSED, True)])
def test_a_pause_is_not_a_failed_start(simulated, holder, stays_drained):
    session = simulated(3).session("n1")
    for node in ("n1", holder):
        session.elect("db", as_node=node)
        session.recall("db")
    since_move = [entry for entry in session.tenures("db") if entry.term > 1]
    services = MovedServices("n1")
    services._adopt(session, "db", since_move, {})
    services.fail("db", "no standby has started it")
    assert services.failure.was_settled == stays_drained


@pytest.mark.parametrize(
    ("reasons", "is_owed"),
    [
        ([DRAINED, BARRED], True),
        ([DRAINED, ""], True),
        ([""], True),
        ([BARRED], False),
        ([DRAINED, ended_with(0)], False),
    ],
)
def test_neither_a_brief_win_nor_a_lost_reason_hides_a_move(simulated, reasons, is_owed):
    session = simulated(3).session("n1")
    for reason in reasons:
        session.elect("db")
        session.recall("db", reason=reason)
    terms = MovedServices("n1")._terms_since_move(session.tenure_of("db"), session.tenures("db"), 0)
    assert bool(terms) == is_owed
