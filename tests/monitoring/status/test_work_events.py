"""The lines without a term in `polity log`: blocked roles and quorum losses."""

import pytest

from polity_cli.core.consensus import endings
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.tenure import LEASED, PAUSED, Tenure, marked_claim
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.monitoring.status.blocks import BlockedPeriod, blocks_in
from polity_cli.monitoring.status.work_events import WorkEvent, _reported_kills, lost_quorums
from polity_cli.roles.run import reasons
from polity_cli.roles.run.work import Ended

NOW = 1000
UNBLOCKED = f"{reasons.UNBLOCKED}n3"


def log(*terms, is_leased=True):
    """Each term is a time, a holder and perhaps a reason, oldest first."""
    claim = marked_claim(b"claim---", LEASED) if is_leased else b"claim---"
    entries = [
        entry_of(Tenure(term, holder, claim), at, is_chosen=True, reason="".join(reason))
        for term, (at, holder, *reason) in enumerate(terms, 1)
    ]
    return entries[::-1]


STOPPED = log((10, "n1"), (100, None, endings.BY_OPERATOR))
RECALLED = log((10, "n1"), (100, None), (500, "n2"))
MOVED = log((10, "n1"), (100, "n2"))
CASES = {
    "a quick hand-over": (MOVED, log((10, "n1"), (109, None), (109, "n2")), []),
    "a standby has waited": (
        MOVED,
        log((10, "n1"), (110, None), (110, "n2")),
        [BlockedPeriod("n1", 100, 110)],
    ),
    "a standby waits": (MOVED, log((10, "n1")), [BlockedPeriod("n1", 100, None)]),
    "a quick unblock": (MOVED, log((10, "n1"), (103, None, UNBLOCKED)), [BlockedPeriod("n1", 100, 103)]),
    "a pin in between": (MOVED, log((10, "n1"), (150, "n1"), (200, None)), [BlockedPeriod("n1", 100, 200)]),
    "the only node cannot stop": (STOPPED, log((10, "n1"), (200, None)), [BlockedPeriod("n1", 100, 200)]),
    "the only node starts again": (
        log((10, "n1"), (100, None, reasons.unhealthy("it has ended")), (200, "n1")),
        log((10, "n1"), (200, None), (200, "n1")),
        [BlockedPeriod("n1", 100, 200)],
    ),
    "a short term long after another": (
        log((10, "n1"), (100, None, endings.BY_OPERATOR), (500, "n1"), (502, None, endings.BY_OPERATOR)),
        log((10, "n1"), (100, None), (500, "n1"), (502, None)),
        [],
    ),
    "nobody wants a dead node's lock": (RECALLED, log((10, "n1"), (501, "n2")), []),
    "a dead node's role is paused": (log((10, "n1"), (100, PAUSED)), log((10, "n1")), []),
    "a dead node's lock cannot lapse": (
        RECALLED,
        log((10, "n1"), (501, None), is_leased=False),
        [BlockedPeriod("n1", 100, 501)],
    ),
    "the holder works": (log((10, "n1")), log((10, "n1")), []),
    "the role's log begins later": (log((100, "n2")), log((10, "n1"), (200, None)), []),
}


@pytest.mark.parametrize(("role_log", "lock_log", "blocks"), CASES.values(), ids=CASES)
def test_a_work_lock_held_after_its_role_is_logged_as_blocked(role_log, lock_log, blocks):
    assert list(blocks_in(role_log, lock_log, NOW)) == blocks


@pytest.mark.parametrize(
    ("node", "told", "shown"),
    [
        ("n1", "1 50", [50]),
        ("n1", "1 5", [10]),
        ("n1", "1 500", [99]),
        ("n2", "2 500", [500]),
        ("n2", "1 50", []),
        ("n1", "2 50", []),
        ("n1", "1 soon", []),
        ("n1", f"1 {10**30}", []),
    ],
)
def test_a_lost_quorum_shows_within_the_term_of_the_node_that_reports_it(node, told, shown):
    report = NodeReport(work=(WorkReport("web", lost_quorums=("99 70", told)),))
    assert [event.at for event in lost_quorums({node: report}, MOVED)] == shown


@pytest.mark.parametrize(
    ("lost", "is_quorum"),
    [
        ("no quorum has confirmed it for 6 s", True),
        ("its work lock is lost: no quorum has confirmed it for 6 s", True),
        ("its work lock is lost: it is vacant (term 4)", False),
        ("n2 holds it (term 3)", False),
        ("", False),
    ],
)
def test_only_missing_answers_count_as_a_lost_quorum(lost, is_quorum):
    assert Ended(122, lost).has_lost_quorum == is_quorum


@pytest.mark.parametrize(
    ("logged_at", "shown"), [([], [100, 200, 300]), ([250], [100, 300]), ([99, 900], [200])]
)
def test_every_kill_is_shown_once(logged_at, shown):
    work = WorkReport("db", kills=("100", "200", "300", "soon", "9" * 400), killed_at=300)
    logged = [WorkEvent(at, "n1", reasons.WORK_KILLED) for at in logged_at]
    assert [event.at for event in _reported_kills({"n1": NodeReport(work=(work,))}, logged)] == shown
