"""How a held role is confirmed and given back."""

from __future__ import annotations

from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from polity_cli.client.session import Session
from polity_cli.consensus.operation import Outcome, Verdict
from polity_cli.consensus.tenure import VACANT, Tenure
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.run.held_role import HeldRole
from polity_cli.voter.ledger import ledger_path
from tests.run.jobs import ELECTORATE, held_role
from tests.support.ledgers import open_ledger


class Asked:
    """A session that records the questions."""

    def __init__(self, told: Tenure | None) -> None:
        self.asked: list[str] = []
        self._told = told

    def renew(self, role: str, term: int, lasts_s: int, *, timeout_s: float) -> None:
        self.asked.append(f"renew {role} in term {term} for {lasts_s} s")

    def who(self, role: str, *, timeout_s: float) -> Outcome:
        self.asked.append(f"who {role}")
        verdict = Verdict.ANSWER if self._told else Verdict.NO_QUORUM
        return Outcome(verdict, self._told, None, frozenset(), frozenset(), 2, 3, 1)


def test_the_lease_is_renewed_before_the_question_for_the_holder(tmp_path: Path) -> None:
    """In the other order, the next holder could ask for leases in between and not see this one."""
    held, session = held_role(tmp_path), Asked(VACANT)
    assert held.confirm(cast(Session, session), timeout_s=1.0) == VACANT
    assert session.asked == ["renew job in term 7 for 51 s", "who job"]
    with pytest.raises(NoQuorum):
        held.confirm(cast(Session, Asked(None)), timeout_s=1.0)


def outcome(verdict, tenure=None):
    return Outcome(verdict, tenure, None, frozenset(), frozenset(), 2, 3, 1)


@pytest.mark.parametrize(
    ("verdict", "error"), [(Verdict.NO_QUORUM, NoQuorum), (Verdict.UNKNOWN, OutcomeUnknown)]
)
def test_a_slot_that_no_quorum_has_confirmed_lets_no_command_begin(tmp_path, verdict, error):
    held, session = held_role(tmp_path, slot="2026-W10"), Asked(None)
    session.use_slot = lambda *_, **__: outcome(verdict, held.tenure)
    with pytest.raises(error):
        held.use_slot(session, timeout_s=1.0)
    assert session.asked == ["renew job in term 7 for 51 s"]


def test_a_later_term_of_the_same_node_belongs_to_another_run(tmp_path):
    held = held_role(tmp_path)
    assert held.is_held_in(held.tenure)
    assert not held.is_held_in(held.tenure._replace(term=9))
    assert not held.is_held_in(held.tenure._replace(holder="n2"))


def test_the_run_file_names_the_role_until_it_is_given_back(tmp_path, monkeypatch):
    outcomes = [outcome(Verdict.NO_QUORUM), outcome(Verdict.RECALLED)]
    session = SimpleNamespace(
        ledger=None, recall=lambda *_, **__: outcomes.pop(0), electorate=lambda: ELECTORATE
    )
    monkeypatch.setattr(HeldRole, "session", lambda *_: nullcontext(session))
    held = held_role(tmp_path)
    held.lock.write("job", 7)
    with pytest.raises(NoQuorum):
        held.give_back(timeout_s=1.0, released=True, reason="")
    assert held.lock.read() == ("job", 7)
    assert held.give_back(timeout_s=1.0, released=True, reason="")
    assert held.lock.read() is None


def test_with_survivors_the_run_file_names_no_term(tmp_path):
    """A later run would conclude from a term that the command has ended."""
    held = held_role(tmp_path)
    held.lock.write("job", 7)
    held.note_survivors()
    assert held.lock.read() == ("job", 0)


def test_a_node_without_a_voter_gets_no_ledger_from_a_run(tmp_path):
    held = held_role(tmp_path)
    held.note_end()
    assert held.newest_term_here() == 0
    assert not Path(ledger_path(str(tmp_path), "polity", "n1")).exists()


def test_a_term_that_the_own_voter_has_only_accepted_counts_as_the_newest(tmp_path):
    held = held_role(tmp_path)
    with (
        closing(open_ledger(ledger_path(str(tmp_path), "polity", "n1"), "n1")) as ledger,
        ledger.transaction("job") as transaction,
    ):
        transaction.save(transaction.register._replace(tenure=Tenure(8, None, b"claim--8")))
    assert held.newest_term_here() == 8
