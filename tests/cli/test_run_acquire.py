"""How `polity run` acquires its role, up to the moment when the command may start."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from polity_cli.cli import run_acquire, run_waiting
from polity_cli.cli.arguments import Options
from polity_cli.cli.run_acquire import Acquisition
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import (
    Busy,
    GuardFailed,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    RoleUnfilled,
    SerfUnreachable,
    TwoPolities,
)
from polity_cli.run import left_over
from polity_cli.run.handover import Wait
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Bounds, Job

MINE = VACANT.filled_by("n1", b"claim--1")
ANEW = MINE.transferred("n1", b"claim--2")
JOB = Job("job", ("true",), Bounds(check_s=1.0, grace_s=4.0, kill_grace_s=1.0))

Decided = tuple[Verdict, Tenure | None, PolityError | None]
WON: Decided = (Verdict.WON, MINE, None)
HELD: Decided = (Verdict.HELD, MINE, None)


class Cluster:
    """Replaces the cluster for an `Acquisition`. `answers` are pairs: a tenure, and how long the quorum
    takes."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.now_s = 0.0
        self.answers: list[tuple[Tenure, float]] = []
        self.limits_s: list[float] = []
        self.waits: list[Wait | PolityError] = [Wait()]
        self.elections = [WON]
        self.transfers: list[Decided | PolityError] = []
        self.run_file: int | None = None
        self.is_run_here: Callable[[], bool] = lambda: False
        self.ended: list[int] = []
        self.failures: list[int] = []
        """The sessions that cannot be opened."""
        self._sessions = 0
        lock: Any = SimpleNamespace(
            read=lambda: None if self.run_file is None else ("job", self.run_file),
            write=lambda role, term: setattr(self, "run_file", term),
            clear=lambda: setattr(self, "run_file", None),
        )
        session = SimpleNamespace(node="n1", electorate=lambda: None, name_of=lambda role: role)
        session.note_on_case = lambda role, tenure: ""
        self.invocation: Any = SimpleNamespace(session=session, settings=None)
        self.invocation.with_new_deadline = lambda: self.invocation
        patch.setattr(run_acquire, "with_session", lambda _, __, work, **___: self._visit(work))
        patch.setattr(Acquisition, "_take_lock", lambda *_: lock)
        patch.setattr(run_acquire, "decide", lambda _, purpose, *__: self._decide(purpose))
        patch.setattr(run_acquire, "is_run_here", lambda *_, **__: self.is_run_here())
        patch.setattr(run_acquire, "wait_for_runs", lambda *_, **__: _told(self.waits.pop(0)))
        patch.setattr(HeldRole, "confirm", lambda *_, timeout_s: self._confirm(timeout_s))
        patch.setattr(HeldRole, "note_end", lambda held: self.ended.append(held.tenure.term))
        patch.setattr(run_acquire, "boottime_s", lambda: self.now_s)
        for module in (run_acquire, run_waiting):
            patch.setattr(module, "monotonic", lambda: self.now_s)
            patch.setattr(module, "sleep", self._sleep)

    def _visit(self, work: Callable[[object], HeldRole | None]) -> HeldRole | None:
        self._sessions += 1
        if self._sessions in self.failures:
            raise SerfUnreachable("no Serf agent answers")
        return work(self.invocation)

    def _decide(self, purpose: Purpose) -> tuple[SimpleNamespace, PolityError | None]:
        lost = Verdict.LOST, None, LostElection("n2 holds job", holder="n2", term=3)
        came = self.transfers if purpose is Purpose.TRANSFER else self.elections
        verdict, tenure, error = _told(came.pop(0) if came else lost)
        return SimpleNamespace(verdict=verdict, tenure=tenure), error

    def _confirm(self, timeout_s: float) -> Tenure:
        self.limits_s.append(timeout_s)
        if not self.answers:
            raise NoQuorum("nobody answers")
        told, takes_s = self.answers.pop(0)
        self.now_s += takes_s
        return told

    def _sleep(self, seconds: float) -> None:
        self.now_s += seconds


def _told(answer: Any) -> Any:
    if isinstance(answer, PolityError):
        raise answer
    return answer


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(monkeypatch)


def acquire() -> tuple[Tenure, float]:
    held = Acquisition(JOB, Options(), Mock()).acquire()
    return held.tenure, held.confirmed_s


def fail(error: type[PolityError], match: str | None = None) -> Acquisition:
    acquisition = Acquisition(JOB, Options(), Mock())
    with pytest.raises(error, match=match):
        acquisition.acquire()
    return acquisition


def test_the_grace_counts_from_the_question(cluster: Cluster) -> None:
    cluster.now_s, cluster.answers = 3.0, [(MINE, 1.9)]
    assert acquire() == (MINE, 3.0)
    assert cluster.run_file == MINE.term


@pytest.mark.parametrize(
    ("timeout_s", "grace_s", "limit_s"),
    [(15.0, 30.0, 15.0), (60.0, 30.0, 15.0), (2.0, 30.0, 5.0), (15.0, 4.0, 5.0)],
)
def test_slow_voters_may_confirm_until_half_of_the_grace_is_over(
    cluster: Cluster, timeout_s: float, grace_s: float, limit_s: float
) -> None:
    """Giving up would waste the slot. But with less than half of its grace a command could be ended too
    soon."""
    cluster.answers = [(MINE, 0.1)]
    job = JOB._replace(bounds=JOB.bounds._replace(grace_s=grace_s))
    Acquisition(job, Options(timeout_s), Mock()).acquire()
    assert cluster.limits_s == [limit_s]


def test_an_earlier_command_is_waited_for_with_a_question_each_second(cluster: Cluster) -> None:
    cluster.waits = [Wait(9, "n2"), Wait(8, "n2"), Wait()]
    cluster.answers = [(MINE, 0.1)]
    assert acquire() == (MINE, 2.0)


def test_failures_do_not_lose_the_role_during_the_wait(cluster: Cluster) -> None:
    cluster.waits = [Wait(9, "n2"), NoQuorum("nobody answers"), Wait(6, "n2"), Wait()]
    cluster.failures = [2, 3]
    cluster.answers = [(MINE, 0.1)]
    assert acquire()[0] == MINE
    assert cluster.waits == []


def test_a_lease_renewed_after_the_loss_of_the_role_does_not_extend_the_wait(cluster: Cluster) -> None:
    cluster.waits = [Wait(2, "n2"), Wait(9, "n2"), Wait(8, "n2")]
    cluster.answers = [(MINE, 0.1)]
    assert acquire() == (MINE, 2.0)


def test_a_role_lost_before_the_start_is_not_given_back(cluster: Cluster) -> None:
    cluster.answers = [(MINE.transferred("n2", b"claim--2"), 0.1)]
    assert fail(LostElection).held is None, "there is nothing to give back"
    assert cluster.ended == [MINE.term], "others need not wait for its lease"


def test_a_role_that_was_held_gets_a_new_term(cluster: Cluster) -> None:
    cluster.elections = [HELD]
    cluster.waits = [Wait(1, "n2", 0), Wait()]
    cluster.transfers = [(Verdict.TRANSFERRED, ANEW, None)]
    cluster.answers = [(ANEW, 0.1)]
    assert acquire() == (ANEW, 1.0)
    assert (cluster.waits, cluster.transfers, cluster.run_file) == ([], [], ANEW.term)


def test_a_run_leaves_the_role_to_another_one_on_its_node(cluster: Cluster) -> None:
    """They are in different containers, so no lock keeps them apart."""
    match = "a command may be running"
    cluster.elections = [HELD]
    cluster.transfers = [(Verdict.GUARD, ANEW, GuardFailed("in term 3"))]
    assert fail(Busy, match).held is None, "the other one was the first to begin a new term"
    cluster.elections, cluster.is_run_here = [HELD], lambda: True
    assert fail(Busy, match).held is None, "the other one has a lease"
    cluster.elections, cluster.answers = [WON], [(ANEW, 0.1)]
    assert fail(Busy, match).held is None, "the other one took the role over"
    assert cluster.run_file is None, "there is nothing to give back"


def test_after_a_recall_during_the_transfer_there_is_a_new_election(cluster: Cluster) -> None:
    cluster.elections = [HELD, WON]
    cluster.transfers = [(Verdict.VACANT, VACANT, RoleUnfilled("it is free"))]
    cluster.answers = [(MINE, 0.1)]
    assert acquire() == (MINE, 0.0)


@pytest.mark.parametrize("error", [OutcomeUnknown("did it?"), TwoPolities("who are they?")], ids=repr)
@pytest.mark.parametrize("purpose", [Purpose.ELECT, Purpose.TRANSFER])
def test_while_the_outcome_is_unknown_the_run_file_names_the_role(
    cluster: Cluster, error: PolityError, purpose: Purpose
) -> None:
    unknown: Any = (Verdict.UNKNOWN, None, error) if isinstance(error, OutcomeUnknown) else error
    cluster.elections, cluster.transfers = [HELD], [unknown]
    if purpose is Purpose.ELECT:
        cluster.elections = [unknown]
    assert fail(type(error)).held is None
    assert cluster.run_file == 0, "so that an agent gives it back"


def test_a_role_that_was_won_is_given_back_without_a_quorum(cluster: Cluster) -> None:
    cluster.waits = [NoQuorum("nobody answers")]
    acquisition = fail(NoQuorum)
    assert acquisition.held is not None
    assert not acquisition.is_free, "an earlier command may still run"
    assert cluster.run_file == MINE.term


def test_a_role_that_another_run_may_use_is_not_in_the_run_file(cluster: Cluster) -> None:
    def nobody_answers() -> bool:
        raise NoQuorum("nobody answers")

    cluster.elections, cluster.is_run_here = [HELD], nobody_answers
    fail(NoQuorum)
    assert cluster.run_file is None, "an agent would give it back"


def test_without_a_confirmation_nothing_starts(cluster: Cluster) -> None:
    assert fail(NoQuorum).is_free, "all earlier commands have ended"


def test_what_an_earlier_run_has_left_is_given_back_first(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    given_back: list[float] = []
    monkeypatch.setattr(left_over, "clear", lambda _, __, timeout_s: given_back.append(timeout_s) or 0)
    cluster.answers = [(MINE, 0.1)]
    assert acquire()[0] == MINE
    assert given_back == [15.0]
