"""How long a new holder waits for an earlier command, according to the leases that voters report."""

from typing import cast

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import Lease
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.handover import Wait, has_other_local_run, wait_for_runs
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.source import replace_source

FIRST = VACANT.filled_by("n1", b"claim--1")
MINE = FIRST.emptied(b"claim--2").filled_by("n2", b"claim--3")


def lease(node: str | None = None, term: int = 0, left_s: int = 0, *, older_s: int = 0) -> Lease:
    """A voter's answer."""
    return Lease(b"", b"", b"", 1, node, term, left_s, older_s)


class Quorum:
    """Answers like a session on n2."""

    node = "n2"

    def __init__(self, *leases: Lease, ended: int = 0) -> None:
        self._leases = leases
        self._ended = ended
        self.asked: list[str] = []
        self.leases = self

    def latest(self, role: str, *, deadline) -> list[Lease]:
        self.asked.append("a quorum")
        if not self._leases:
            raise NoQuorum("nobody answers")
        return list(self._leases)

    def ended(self, role: str, node: str, *, deadline) -> int:
        self.asked.append(node)
        return self._ended


def wait(quorum: Quorum, tenure: Tenure = MINE, *, ended_up_to: int = 0) -> Wait:
    return wait_for_runs(
        cast(Session, quorum), "job", tenure, ended_up_to=ended_up_to, deadline=Deadline(1.0)
    )


def test_after_a_release_there_is_no_wait_and_no_query() -> None:
    quorum = Quorum()
    assert wait(quorum, FIRST.emptied(b"claim--2", released=True).filled_by("n2", b"claim--3")) == Wait()
    assert quorum.asked == []


def test_the_longest_lease_that_a_voter_reports_counts() -> None:
    assert wait(Quorum(lease("n1", 1, 12), lease("n1", 1, 17), lease())) == Wait(17, "n1", 1)
    assert wait(Quorum(lease("n1", 1), lease())).left_s == 0


def test_only_the_lease_of_the_latest_term_counts() -> None:
    later = MINE.emptied(b"claim--4").filled_by("n2", b"claim--5")
    assert wait(Quorum(lease("n1", 1, 50), lease("n3", 3, 5)), later) == Wait(5, "n3", 3)


@pytest.mark.parametrize(
    ("up_to", "ended", "left_s"),
    [(0, 0, 5), (1, 0, 5), (3, 0, 0), (0, 3, 0)],
    ids=["it may run", "an earlier run has ended", "it has ended", "its voter reports its end"],
)
def test_an_earlier_run_on_this_node_is_waited_for_unless_it_has_ended(
    up_to: int, ended: int, left_s: int
) -> None:
    """The lock does not exclude runs in other containers."""
    later = MINE.emptied(b"claim--4").filled_by("n2", b"claim--5")
    quorum = Quorum(lease("n1", 1, 50), lease("n2", 3, 5), ended=ended)
    assert wait(quorum, later, ended_up_to=up_to).left_s == left_s


def test_a_lease_of_a_later_term_shows_that_the_role_was_lost() -> None:
    assert wait(Quorum(lease("n3", 5, 40))) == Wait()


@pytest.mark.parametrize(
    ("latest", "ended", "is_run"),
    [
        (lease("n2", 3, 5), 0, True),
        (lease("n2", 3, 0), 0, False),
        (lease("n2", 3, 5), 3, False),
        (lease("n1", 1, 5), 0, False),
        (lease(), 0, False),
    ],
    ids=["it has a lease", "its lease is over", "it has ended", "it ran on another node", "there was none"],
)
def test_another_run_on_this_node_is_found_by_its_lease(latest: Lease, ended: int, is_run: bool) -> None:
    session = cast(Session, Quorum(latest, lease(), ended=ended))
    assert has_other_local_run(session, "job", MINE, deadline=Deadline(1.0)) is is_run


def test_without_a_lease_there_is_no_wait() -> None:
    quorum = Quorum(lease(), lease())
    assert wait(quorum) == Wait()
    assert quorum.asked == ["a quorum"]


@pytest.mark.parametrize(("ended", "left_s"), [(0, 9), (1, 0), (3, 0)])
def test_the_voter_on_the_node_of_the_run_may_report_its_end(ended: int, left_s: int) -> None:
    quorum = Quorum(lease("n1", 1, 9), lease(), ended=ended)
    assert wait(quorum).left_s == left_s
    assert quorum.asked == ["a quorum", "n1"]


def test_leases_of_earlier_epochs_are_waited_for_as_well() -> None:
    assert wait(Quorum(lease(older_s=30), lease())) == Wait(30)
    assert wait(Quorum(lease("n1", 1, 9, older_s=30), lease())) == Wait(30, "n1", 1)
    assert wait(Quorum(lease("n1", 1, 0, older_s=30), lease(), ended=1)) == Wait(), "that was the latest run"
    later = MINE.emptied(b"claim--4").filled_by("n2", b"claim--5")
    assert wait(Quorum(lease("n1", 1, 0, older_s=30), lease(), ended=1), later) == Wait(30), (
        "there may have been a later run"
    )


def test_without_a_quorum_the_wait_is_unknown() -> None:
    with pytest.raises(NoQuorum):
        wait(Quorum())


@pytest.mark.parametrize(("left_s", "wait_s"), [(1, 0), (9, 7)])
def test_the_query_to_a_dead_node_does_not_lengthen_the_wait(monkeypatch, left_s, wait_s):
    """Other runs would take the role from a winner that is late with its first lease."""
    now_s, quorum = [0.0], Quorum(lease("n1", 1, left_s))

    def stay_silent(role, node, *, deadline):
        now_s[0] += deadline.left_s()

    replace_source(monkeypatch, monotonic=lambda: now_s[0], boottime_s=lambda: now_s[0])
    monkeypatch.setattr(quorum, "ended", stay_silent)
    assert wait(quorum).left_s == wait_s
    assert now_s[0] == left_s - wait_s
