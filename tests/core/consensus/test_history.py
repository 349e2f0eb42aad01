"""The log of a role, from voters that have missed tenures or seen some that were never chosen."""

from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.history import HistoryEntry, complete_terms, cut_of, entry_of, merged, missing
from polity_cli.core.consensus.tenure import VACANT, Tenure

ONE = VACANT.filled_by("n1", b"claim--1", "7")
TWO = ONE.emptied(b"claim--2")
THREE = TWO.filled_by("n2", b"claim--3")
FIVE = THREE.transferred("n3", b"claim--5")
CHAIN = (FIVE, THREE, TWO, ONE)
RIVAL = VACANT.filled_by("n9", b"claim--9")


def announced(tenure: Tenure, at: int = 0, reason: str = "") -> HistoryEntry:
    return entry_of(tenure, at, is_chosen=True, reason=reason)


def taken(tenure: Tenure, at: int = 0, reason: str = "") -> HistoryEntry:
    return entry_of(tenure, at, is_chosen=False, reason=reason)


def terms(entries: list[HistoryEntry]) -> list[int]:
    return [entry.term for entry in entries]


def test_an_announced_tenure_is_in_the_log_and_a_mere_vote_is_not() -> None:
    assert merged([[announced(TWO), taken(ONE)], [taken(RIVAL)]]) == [announced(TWO), announced(ONE)]
    assert merged([[taken(ONE)], [taken(RIVAL)]]) == []


def test_a_chosen_tenure_identifies_its_two_predecessors() -> None:
    assert merged([[announced(THREE)], [taken(TWO)], [taken(ONE), taken(RIVAL)]]) == list(
        map(announced, (THREE, TWO, ONE))
    )
    # The one before a transfer is two terms lower.
    assert merged([[announced(FIVE)], [taken(THREE)]]) == [announced(FIVE), announced(THREE)]
    other = TWO.filled_by("n4", b"claim--4")
    assert merged([[announced(FIVE)], [taken(other)]]) == [announced(FIVE)]


def test_the_current_tenure_counts_as_chosen_before_it_is_announced() -> None:
    page = [taken(TWO), taken(ONE), taken(RIVAL)]
    assert merged([page], TWO) == [announced(TWO), announced(ONE)]
    assert merged([page], THREE) == []
    assert merged([page], RIVAL) == [announced(RIVAL)]


def test_the_reason_comes_from_any_voter_and_the_time_is_the_median() -> None:
    pages = [[taken(ONE, 4, "why")], [announced(ONE, 50)], [announced(ONE, 10)], [announced(ONE, 20)]]
    assert merged(pages) == [announced(ONE, 20, "why")]
    assert merged([[announced(ONE, 3)], [announced(ONE, 9)]]) == [announced(ONE, 3)]


def test_the_merged_log_shows_a_slot_used_after_the_election_with_the_time_of_use() -> None:
    """Voters of earlier versions keep the tenure as it was decided, and so do those that missed the use."""
    used = FIVE._replace(slot="8")
    pages = [[announced(FIVE, 5)], [taken(used, 9)], [announced(FIVE, 4)]]
    assert merged(pages) == [announced(used, 9)]


def test_only_the_tenure_acquired_for_a_slot_shows_that_slot() -> None:
    assert [announced(tenure).slot for tenure in CHAIN] == ["", "", "", "7"]


def test_unknown_terms_count_as_missing_except_the_one_that_a_transfer_skips() -> None:
    assert missing(list(map(announced, CHAIN))) == []
    assert missing([announced(FIVE), announced(ONE)]) == [3, 2]
    assert missing([announced(THREE), announced(ONE)]) == [2]
    assert missing([]) == missing([announced(FIVE)]) == []


@given(st.lists(st.integers(1, 6), max_size=12), st.lists(st.integers(1, 4), min_size=1, max_size=3))
def test_pages_of_any_length_give_the_complete_log(heights: list[int], sizes: list[int]) -> None:
    """Voters with different terms are asked page by page until none continues."""
    voters = [
        sorted(
            (HistoryEntry(t, "n", bytes([t]) * 8, b"", "", 0, True, "") for t in set(heights[i::3])),
            reverse=True,
        )
        for i in range(3)
    ]
    pages: list[list[HistoryEntry]] = []
    before, asks = 99, 0
    while True:
        answers = []
        for voter, size in zip(voters, sizes * 3, strict=False):
            left = [entry for entry in voter if entry.term < before]
            more = len(left) > size
            answers.append((complete_terms(left[:size], more), more))
        before = cut_of(answers)
        pages += [[entry for entry in page if entry.term >= before] for page, _ in answers]
        asks += 1
        if not before:
            break
    assert terms(merged(pages)) == sorted(set(heights), reverse=True)
    assert asks <= 6


def test_a_page_ends_between_terms_unless_it_has_only_one() -> None:
    page = [announced(THREE), announced(TWO), taken(ONE), taken(RIVAL)]
    assert complete_terms(page, False) == page
    assert complete_terms(page, True) == page[:2]
    assert complete_terms(page[2:], True) == page[2:]
    assert complete_terms([], True) == []
