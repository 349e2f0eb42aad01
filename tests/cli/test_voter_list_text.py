"""The text that describes the voter set, and the table of `polity voters`."""

import pytest

from polity_cli.cli.common.voter_list_text import bootstrapped
from polity_cli.cli.membership.voters import voter_table
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.membership.voters import VoterListStatus, VoterStatus


def voter_set_of(*names):
    return VoterSet(tuple(Enrolled(name.encode(), name) for name in names), QuorumPercentage(0.5, 1))


def status(name, state="alive", answers=True, **flags):
    return VoterStatus(name, name.encode().hex(), state, True, answers, **flags)


def table(voter_sets, *rows):
    return voter_table(
        VoterListStatus(VoterList(b"\x01", 2, voter_sets), voter_sets[0].q, voter_sets[0].n, 0, rows)
    ).splitlines()


def test_bootstrap_lists_the_voters_and_how_many_may_fail():
    alone, three = (
        VoterList(b"\x01", 1, (voter_set,)) for voter_set in (voter_set_of("a"), voter_set_of("a", "b", "c"))
    )
    rule = alone.current.rule
    assert bootstrapped(alone) == f"cluster 01 is bootstrapped: 1 voter (a), quorum 1 ({rule}); none may fail"
    assert bootstrapped(three, is_new=False) == (
        f"cluster 01 was already bootstrapped: 3 voters (a, b, c), quorum 2 ({rule}); 1 may fail"
    )


@pytest.mark.parametrize(
    ("answering", "line"),
    [("ab", "2 answer; none of them may fail"), ("a", "NO QUORUM: 1 answer, 2 are needed")],
)
def test_the_last_line_warns_if_no_voter_failure_can_be_tolerated(answering, line):
    rows = [status(name, answers=name in answering) for name in "abc"]
    assert table((voter_set_of(*"abc"),), *rows)[-1] == line


def test_during_a_change_the_table_shows_who_joins_and_leaves_and_needs_both_quorums():
    _, changing, *rows, last = table(
        (voter_set_of("a", "b"), voter_set_of("a", "c\n")),
        status("a"),
        status("b", leaves=True),
        status("c\n", "failed", answers=False, joins=True, set_back=True),
    )
    assert changing.startswith("CHANGING to 2 voters, quorum 2 ")
    assert "may fail" not in changing
    assert rows == [
        "  a    alive     answers      61",
        "  b    alive     answers      62  leaves",
        "  c\\n  failed    ROLLED BACK  630a  joins",
    ]
    assert last == "NO QUORUM: 2 answer; a quorum of both the old and the new voters is needed"
