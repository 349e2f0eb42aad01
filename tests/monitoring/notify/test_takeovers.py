"""Which changes of holder count as failovers."""

import pytest

from polity_cli.core.consensus import endings
from polity_cli.core.consensus.endings import HOLDER_GONE
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import PAUSED, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.monitoring.notify.takeovers import take_overs
from polity_cli.monitoring.status.changes import HolderChange
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts
from polity_cli.roles.run import reasons
from tests.monitoring.notify.world import EPOCH, World
from tests.monitoring.status.facts import held, service, vacated


@pytest.mark.parametrize(
    ("after_n1", "is_take_over"),
    [
        ([("n2", reasons.lease_over("n1"))], True),
        ([("n2", f"{HOLDER_GONE} for 60 s"), ("n2", reasons.RUN_STARTS)], True),
        ([(None, reasons.ended_with(1)), ("n2", "")], True),
        ([(None, reasons.unhealthy("refused")), ("n2", "")], True),
        ([(None, "its work lock is lost: no quorum has confirmed it for 5 s"), ("n2", "")], True),
        ([(PAUSED, reasons.lease_over("n1")), (None, ""), ("n2", "")], False),
        ([(None, endings.SHUTDOWN), ("n2", "")], False),
        ([(None, reasons.ended_with(1)), ("n1", "")], False),
        ([(None, reasons.stopped(15, 143)), ("n2", "")], False),
        ([(None, reasons.drained("kernel")), ("n2", "")], False),
        ([("n2", "by hand"), ("n2", reasons.RUN_STARTS)], False),
        ([(PAUSED, ""), (None, ""), ("n2", "")], False),
    ],
)
def test_only_a_move_after_a_failure_is_a_failover(after_n1, is_take_over):
    log = [
        HistoryEntry(term, holder, b"", b"", "", 0, True, reason)
        for term, (holder, reason) in enumerate([("n1", ""), *after_n1], 1)
    ][::-1]
    seat = SeatFacts("web", Tenure(log[0].term, log[0].holder, b""), log=log)
    found = take_overs([RoleFacts("web", RoleUse(Kind.SERVICE), [seat])], [])
    assert [(it.previous, it.holder) for it in found] == [("n1", "n2")] * is_take_over


def test_a_later_move_does_not_hide_a_failover():
    facts = service(held("n1"), vacated(endings.KILLED, 9), held("n2", 9), held("n3", 8))
    assert [(move.previous, move.holder) for move in take_overs([facts], [])] == [("n1", "n2")]


@pytest.mark.parametrize("reason", [endings.LEFT_HELD, "no quorum has confirmed it for 5 s"])
def test_an_outage_of_all_nodes_is_notified_once_it_is_over(reason):
    world = World()
    world.kill(*world.names)
    world.start(*world.names)
    (move,) = take_overs([service(held("n1"), vacated(reason, 9), held("n1", 9))], [])
    assert world.show(120, take_overs=[move._replace(at=EPOCH)]) == ["OVER"]
    assert "web was down, and is back on n1" in world.messages[0].subject


def test_the_failover_of_an_elected_role_also_counts():
    gone = f"{HOLDER_GONE} for 10 s"
    changes = [
        HolderChange("db", 3, "n2", "n1", 0, reason, True, endings.ending_of(reason).cause)
        for reason in (gone, "by hand")
    ]
    assert [it.reason for it in take_overs([], changes)] == [gone]
