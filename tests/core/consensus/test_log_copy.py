"""The rules for copying the roles' logs to a new voter."""

import pytest

from polity_cli.core.consensus.endings import UNHEALTHY
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.log_copy import COPIED_TERMS, combined, last_gap, to_save, worth_copying
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.wire.log_pages import LogPage
from tests.proofs.simulator.voter_lists import MAJORITY


def entry(term=1, at=100, **fields):
    return HistoryEntry(term, "n1", b"claim001", b"", "", at, False, "")._replace(**fields)


def records(*lists):
    """Return all versions of the voter list on the way through these lists of one-letter voters."""
    first, *later = (
        first_record(b"polity-1", [Enrolled(node.encode(), node) for node in nodes], MAJORITY)
        for nodes in lists
    )
    result = [first]
    for record in later:
        joint = result[-1].joint_with(record.current)
        result += [joint, joint.completed()]
    return result


@pytest.mark.parametrize(
    ("seen", "epoch"),
    [
        (records("abc", "abd", "abde"), 0),
        (records("bcd", "abc", "abe"), 2),
        (records("bcd", "abc")[2:], 3),
        (records("abc", "bcd", "abc"), 4),
        (records("abc", "ade"), 2),
    ],
    ids=["founder", "added", "added while behind", "added again", "a quorum was removed"],
)
def test_a_voter_copies_only_if_terms_may_have_been_decided_without_it(seen, epoch):
    assert last_gap(seen, b"a") == epoch


def test_a_long_log_is_cut_unless_the_service_is_still_failing():
    log = [entry(term) for term in range(100, 0, -1)]
    assert worth_copying(log) == log[:COPIED_TERMS]
    failing = [item._replace(reason=UNHEALTHY if item.term >= 10 else "") for item in log]
    assert worth_copying(failing)[-1].term == 9


def test_the_time_comes_from_the_voters_that_saw_the_term_begin():
    late = [entry(at=900, is_chosen=True)]
    assert combined([late, late, [entry(reason="why")]], []) == [entry(reason="why", is_chosen=True)]
    assert combined([[entry()]], [late, late])[0].at == 100
    assert combined([[entry(at=0)], [entry()], [entry()]], []) == [entry()], "one clock is wrong"


def test_a_copy_never_removes_what_the_voter_knows():
    own = entry(at=200, slot="day1", is_chosen=True, reason="why")
    assert to_save([own], [entry(), entry(2)]) == [entry(2)]


@pytest.mark.parametrize("logs", [None, [["z"]], [["z", [[1, 2]]]], [[7, []]], [["a", []]]])
def test_a_malformed_or_repeated_page_is_ignored(logs):
    assert LogPage.of({"logs": logs, "more": True}, "m") is None
