"""The errors that report an outcome, and the commands in their hints."""

import os
import shlex
import subprocess

import pytest

from polity_cli.core.client.explain import error_of
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record
from polity_cli.core.transport.port import Node
from polity_cli.errors import GuardFailed, LostElection, NoQuorum, OutcomeUnknown, PolityError, RoleUnfilled
from polity_cli.system.shell import shell_word
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.voter_lists import voter_id

HELD = Tenure(7, "n2", b"claim...")
EMPTY = Tenure(8, None, b"claim...")


def five_voters() -> VoterList:
    names = enumerate(node_names(5), 1)
    return first_record(b"polity-1", [Enrolled(voter_id(at), name) for at, name in names], SimpleMajority)


def outcome(verdict: Verdict, tenure: Tenure | None = None, silent: tuple[str, ...] = ()) -> Outcome:
    return Outcome(
        verdict, tenure, None, frozenset(), frozenset(), 3, 5, 1, silent, None, verdict is Verdict.UNKNOWN
    )


def error(
    verdict: Verdict,
    tenure: Tenure | None = None,
    *,
    purpose: Purpose = Purpose.ELECT,
    role: str = "backup",
    silent: tuple[str, ...] = (),
) -> PolityError:
    found = error_of((purpose, role), outcome(verdict, tenure, silent), five_voters())
    assert found is not None
    return found


@pytest.mark.parametrize(
    ("verdict", "tenure"),
    [
        (Verdict.WON, HELD),
        (Verdict.HELD, HELD),
        (Verdict.RECALLED, EMPTY),
        (Verdict.ANSWER, HELD),
        (Verdict.ANSWER, EMPTY),
    ],
)
def test_success_raises_no_error(verdict: Verdict, tenure: Tenure) -> None:
    assert error_of((Purpose.ELECT, "backup"), outcome(verdict, tenure), five_voters()) is None


def test_every_other_verdict_is_an_error() -> None:
    for verdict in Verdict:
        found = error_of((Purpose.ELECT, "backup"), outcome(verdict, HELD), five_voters())
        yes = verdict in (
            Verdict.WON,
            Verdict.HELD,
            Verdict.RECALLED,
            Verdict.TRANSFERRED,
            Verdict.FORGOTTEN,
            Verdict.USED,
            Verdict.ANSWER,
        )
        assert (found is None) == yes, verdict
        assert yes or (found is not None and found.hint), verdict


def test_a_lost_election_names_the_holder_and_the_term() -> None:
    lost = error(Verdict.LOST, HELD)
    assert isinstance(lost, LostElection)
    assert (str(lost), lost.exit_code) == ("n2 holds backup (term 7)", 3)
    assert (lost.holder, lost.term) == ("n2", 7)
    assert "recall" not in lost.hint
    assert not lost.is_gone


@pytest.mark.parametrize(
    ("status", "word"),
    [("failed", "failed"), ("left", "left"), (None, "no member"), ("alive", ""), ("leaving", "")],
)
def test_an_error_says_if_the_holder_is_not_alive(status: str | None, word: str) -> None:
    members = [Node("n1", "alive", True), *([Node("n2", status, True)] if status else [])]
    lost = error_of((Purpose.ELECT, "backup"), outcome(Verdict.LOST, HELD), five_voters(), members)
    assert isinstance(lost, LostElection)
    assert str(lost) == "n2 holds backup (term 7)" + (f", and is {word} in Serf" if word else "")
    assert lost.is_gone == bool(word)
    assert ("if n2 is permanently down, " in lost.hint) == bool(word)


def test_the_error_for_a_role_that_was_never_held_suggests_a_typo() -> None:
    never = error(Verdict.VACANT, VACANT, purpose=Purpose.RECALL)
    assert str(never) == "nobody ever held backup"
    assert "`polity roles` lists the existing roles" in never.hint
    assert "polity elect" not in error(Verdict.VACANT, VACANT, purpose=Purpose.FORGET).hint


def test_a_failed_precondition_reports_the_actual_holder() -> None:
    guard = error(Verdict.GUARD, HELD, purpose=Purpose.RECALL)
    assert isinstance(guard, GuardFailed)
    assert (str(guard), guard.exit_code) == ("backup is held by n2 in term 7, so nothing was recalled", 3)
    guard = error(Verdict.GUARD, HELD, purpose=Purpose.TRANSFER)
    assert str(guard) == "backup is held by n2 in term 7, so nothing was transferred"


def test_no_hint_for_a_vacant_role_advises_an_election() -> None:
    vacant = error(Verdict.VACANT, EMPTY, purpose=Purpose.RECALL)
    assert isinstance(vacant, RoleUnfilled)
    assert (str(vacant), vacant.exit_code) == ("nobody holds backup", 4)
    assert vacant.hint.endswith("`polity log backup` shows why it is vacant")
    for tenure in (EMPTY, Tenure(0, None, b"")):
        for purpose in (Purpose.RECALL, Purpose.TRANSFER):
            assert "elect" not in error(Verdict.VACANT, tenure, purpose=purpose).hint


def test_a_no_quorum_error_lists_the_unresponsive_voters() -> None:
    nobody = error(Verdict.NO_QUORUM, silent=("n4", "n5"))
    assert isinstance(nobody, NoQuorum)
    assert str(nobody) == "no quorum for backup: 3 of 5 voters are needed; no answer from n4, n5"
    assert nobody.exit_code == 5
    assert "the request is not pending" in nobody.hint
    assert str(error(Verdict.NO_QUORUM)) == "no quorum for backup: 3 of 5 voters are needed"


@pytest.mark.parametrize(
    ("purpose", "doing"),
    [(Purpose.ELECT, "election"), (Purpose.RECALL, "recall"), (Purpose.TRANSFER, "transfer")],
)
def test_an_unknown_outcome_says_why_and_how_to_find_out(purpose: Purpose, doing: str) -> None:
    unknown = error(Verdict.UNKNOWN, purpose=purpose, silent=("n1", "n3"))
    assert isinstance(unknown, OutcomeUnknown)
    assert unknown.exit_code == 6
    assert (
        str(unknown) == f"it is not known whether the {doing} for backup took effect; no answer from n1, n3"
    )
    assert "`polity who backup` once 3 voters are reachable" in unknown.hint
    assert "the same command again to get a definite result" in unknown.hint


def test_an_unknown_outcome_says_if_the_role_has_changed_since() -> None:
    unknown = error(Verdict.UNKNOWN, HELD)
    assert str(unknown).endswith("took effect; the role has since moved on to term 7")


@pytest.mark.parametrize(
    "role", ["backup", "team/a.b_c-1", "of the day", "it's", "a;b", "$HOME", "`id`", "*", "röle", "a\\b", '"']
)
@pytest.mark.parametrize("verdict", [Verdict.LOST, Verdict.VACANT, Verdict.UNKNOWN])
def test_a_command_in_a_hint_can_be_pasted_into_a_shell(role: str, verdict: Verdict) -> None:
    members = [Node("n2", "failed", True)]
    hint = error_of((Purpose.ELECT, role), outcome(verdict, HELD), five_voters(), members).hint
    start = hint.index("`polity ") + 1
    words = {
        Verdict.LOST: ["recall", "--holder", "n2", "--term", "7"],
        Verdict.VACANT: ["log"],
        Verdict.UNKNOWN: ["who"],
    }[verdict]
    assert shlex.split(hint[start : hint.rindex("`")]) == ["polity", *words, role]


@pytest.mark.parametrize("role", ["-x", "--help", "-"])
def test_a_role_that_looks_like_an_option_follows_a_double_dash(role: str) -> None:
    words = shlex.split(error(Verdict.VACANT, EMPTY, role=role).hint.split("`")[1])
    assert words == ["polity", "log", "--", role]


def test_a_hint_escapes_an_invisible_character_for_the_shell():
    for name in ("web\u200b", "my\u00a0cafe", "it's \\ \u2028", "-\u200b"):
        done = subprocess.run(
            ["bash", "-c", f"printf %s {shell_word(name).removeprefix('-- ')}"],
            capture_output=True,
            check=True,
            env={**os.environ, "LC_ALL": "C.UTF-8"},
        )
        assert done.stdout.decode() == name
