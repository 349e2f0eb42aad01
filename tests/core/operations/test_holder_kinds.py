"""The kind of each holder, and the questions about it that need no query."""

import sqlite3
from contextlib import closing

import pytest

from polity_cli.core.consensus import tenure as marks
from polity_cli.core.consensus.endings import HOLDER_GONE, LEASE_OVER
from polity_cli.core.consensus.tenure import PAUSED, VACANT, HolderKind, marked_claim
from polity_cli.core.operations.holder_kinds import (
    may_be_elected,
    may_end_with_process,
    may_expire,
    was_moved_on_request,
)
from polity_cli.core.voter import indexes
from polity_cli.system.clock import Deadline

# Ledgers store these bytes.
MARKS = {
    b"\xa7run": HolderKind.LEASED,
    b"\xa7usr": HolderKind.NO_TAKE_OVER,
    b"\xa7kil": HolderKind.NO_TAKE_OVER,
    b"\xa7man": HolderKind.NO_TAKE_OVER,
    b"\xa7pin": HolderKind.PINNED,
    b"\xa7pinP": HolderKind.PINNED,
    b"\xa7giv": HolderKind.GRANTED,
    b"\xa7new": HolderKind.UNMARKED,
    b"": HolderKind.UNMARKED,
}


def held(mark, node="n1", slot=""):
    return VACANT.filled_by(node, marked_claim(b"claim--1", mark), slot)


@pytest.mark.parametrize(("mark", "kind"), MARKS.items())
def test_a_mark_gives_its_kind_only_to_a_node(mark, kind):
    assert held(mark).kind is kind
    assert held(mark, PAUSED).kind is HolderKind.NONE
    assert held(b"").emptied(marked_claim(b"claim--2", mark)).kind is HolderKind.NONE


@pytest.mark.parametrize("kind", [kind for kind in HolderKind if kind is not HolderKind.NONE])
def test_the_ledgers_index_agrees_about_the_vacancy_after_each_kind(kind):
    kinds_marks = [mark for mark in MARKS if MARKS[mark] is kind]
    assert kinds_marks, f"add the mark of {kind} above, and check `_WAS_RUN` in core/voter/indexes.py"
    row = (
        "SELECT 'r' AS role, ? AS term, ? AS holder, ? AS claim, ? AS after, ? AS slot, ? AS _, ? AS released"
    )
    with closing(sqlite3.connect(":memory:")) as db:
        for mark in kinds_marks:
            vacancy = held(mark).emptied(b"claim--2")
            found = db.execute(
                f"SELECT {indexes.IS_LEADERLESS}, {indexes.IS_VACANT_LOCK} FROM ({row})", vacancy
            )
            assert found.fetchone() == (vacancy.is_leaderless, not vacancy.is_leaderless)


@pytest.mark.parametrize(
    ("tenure", "answers"),
    [
        (VACANT, (False, False, False)),
        (held(b"", PAUSED), (False, False, False)),
        (held(b""), (False, False, True)),
        (held(b"", slot="7"), (True, True, True)),
        (held(marks.LEASED), (True, True, False)),
        (held(marks.MANUAL), (False, True, False)),
        (held(marks.PINNED), (False, False, False)),
        (held(marks.GRANTED), (False, False, False)),
        (held(b"").transferred("n2", b"claim--2"), (False, False, True)),
        (held(marks.LEASED).transferred("n2", b"claim--2"), (False, False, False)),
        (held(marks.OTHER_USER).transferred("n2", b"claim--2"), (False, False, False)),
    ],
)
def test_what_a_tenure_shows_by_itself(tenure, answers):
    assert (may_expire(tenure), may_end_with_process(tenure), may_be_elected(tenure)) == answers


@pytest.mark.parametrize(
    ("to", "reason", "is_requested"),
    [
        ("n2", "kernel upgrade", True),
        ("n1", "kernel upgrade", False),
        ("n2", "", False),
        ("n2", LEASE_OVER.format(holder="n1"), False),
        ("n2", f"{HOLDER_GONE} for 60 s", False),
    ],
)
def test_a_failover_or_a_runs_own_term_is_not_a_requested_move(simulated, to, reason, is_requested):
    session = simulated(3).session("n1")
    elected = session.elect("web").tenure
    assert not was_moved_on_request(session, "web", elected, Deadline(5))
    moved = session.transfer("web", to, anew=True, leased=True, reason=reason).tenure
    assert was_moved_on_request(session, "web", moved, Deadline(5)) is is_requested
