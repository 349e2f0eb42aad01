"""Which changes of holder are take-overs."""

import pytest

from polity_cli.consensus.history import HOLDER_GONE, HistoryEntry
from polity_cli.consensus.tenure import PAUSED, Tenure
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.notify.takeovers import take_overs
from polity_cli.run import reasons
from polity_cli.status.changes import HolderChange
from polity_cli.status.work import RoleFacts, SeatFacts


@pytest.mark.parametrize(
    ("after_n1", "is_take_over"),
    [
        ([("n2", reasons.lease_over("n1"))], True),
        ([("n2", f"{HOLDER_GONE} for 60 s"), ("n2", reasons.RUN_STARTS)], True),
        ([(None, reasons.ended_with(1)), ("n2", "")], True),
        ([(None, reasons.unhealthy("refused")), ("n2", "")], True),
        ([(None, reasons.ended_with(1)), ("n1", "")], False),
        ([(None, reasons.stopped(15, 143)), ("n2", "")], False),
        ([(None, reasons.drained("kernel")), ("n2", "")], False),
        ([("n2", "by hand"), ("n2", reasons.RUN_STARTS)], False),
        ([(PAUSED, ""), (None, ""), ("n2", "")], False),
    ],
)
def test_only_a_move_after_a_failure_is_a_take_over(after_n1, is_take_over):
    log = [
        HistoryEntry(term, holder, b"", b"", "", 0, True, reason)
        for term, (holder, reason) in enumerate([("n1", ""), *after_n1], 1)
    ][::-1]
    seat = SeatFacts("web", Tenure(log[0].term, log[0].holder, b""), log=log)
    found = take_overs([RoleFacts("web", RoleUse(Kind.SERVICE), [seat])], [])
    assert [(it.previous, it.holder) for it in found] == [("n1", "n2")] * is_take_over


def test_the_failover_of_a_role_without_a_run_is_a_take_over():
    changes = [HolderChange("db", 3, "n2", "n1", 0, reason, True) for reason in (HOLDER_GONE, "by hand")]
    assert [it.reason for it in take_overs([], changes)] == [HOLDER_GONE]
