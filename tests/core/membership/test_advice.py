"""What `polity voters` advises in each state of the voters."""

import pytest

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.advice import advice_on_voters, summary
from polity_cli.core.membership.voters import VoterListStatus, VoterStatus
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY, voter_id


def five(*others, silent="", failed=""):
    """Five voters with a quorum of three, and `others` that are not enrolled, as node and voter."""
    status = {f"n{n}": "failed" if f"n{n}" in failed else "alive" for n in range(1, 6)}
    rows = [
        VoterStatus(node, voter_id(n).hex(), status[node], True, node not in silent + failed)
        for n, node in enumerate(status, 1)
    ]
    rows += [VoterStatus(node, voter_id(n).hex(), "alive", False, True) for node, n in others]
    return VoterListStatus(VoterList(POLITY, 1, (voter_set(1, 2, 3, 4, 5),)), 3, 5, 2, tuple(rows))


@pytest.mark.parametrize(
    ("found", "said", "not_said"),
    [
        (five(silent="n5"), "n5: alive in Serf, but polity does not answer", "remove"),
        (five(failed="n4 n5"), "`polity voters remove n4 n5`", "rescue"),
        (five(failed="n3 n4 n5"), "`polity voters rescue --help`", "remove"),
        (five(("n5", 9), silent="n5"), "`polity voters sync` to add the node again", "does not answer"),
        (five(("n5", 9), silent="n5", failed="n3 n4"), "too few voters remain for a quorum", "sync"),
        (five(("n6", 6)), "n6: not on the voter list", "copy"),
        (five(("n6", 6), failed="n3 n4 n5"), "n3, n4, n5 do not answer. Start them again", "sync"),
        (five(("n6", 1)), "n6: the ledger is a copy", "not on the voter list"),
    ],
)
def test_the_advice_on_voters_suggests_only_a_step_that_can_succeed(found, said, not_said):
    assert said in advice_on_voters(found)
    assert not_said not in advice_on_voters(found)


@pytest.mark.parametrize(
    ("failed", "may_fail", "has_quorum"), [("n5", 1, True), ("n4 n5", 0, True), ("n3 n4 n5", 0, False)]
)
def test_the_summary_counts_only_voters_that_answer(failed, may_fail, has_quorum):
    reported = summary(five(failed=failed))
    assert (reported["may_fail"], reported["may_fail_at_most"], reported["has_quorum"]) == (
        may_fail,
        2,
        has_quorum,
    )
    assert bool(reported["hint"]) == (may_fail == 0)
