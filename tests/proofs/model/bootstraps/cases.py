"""The sets of concurrent bootstraps. All ledgers are empty at the start."""

from collections.abc import Callable
from typing import NamedTuple

from tests.proofs.planted_bugs import bootstraps as bugs


class Case(NamedTuple):
    name: str
    views: tuple[tuple[int, ...], ...]
    """The nodes that each bootstrap sees with the voter tag."""
    attempts: int = 1
    is_overheard: bool = False
    """Whether requests also reach the other nodes, as through Serf. Any two views must then overlap."""
    checks_progress: bool = True
    bug: Callable | None = None

    def with_bug(self, bug: Callable, *, checks_progress: bool = False) -> Case:
        """BS3 is off by default, so that an unsafe rule has to show its harm."""
        return self._replace(name=bug.__name__, bug=bug, checks_progress=checks_progress)


GROWN = Case("grown", ((1, 2, 3), (1, 2, 3, 4)), is_overheard=True)
RETRIED = Case("retried", ((1, 2), (1, 2, 3)), attempts=2)
SHIFTED = Case("shifted", ((1, 2), (2, 3)), is_overheard=True)
BRIDGED = Case("bridged", ((1,), (1, 2), (2, 3)))
APART = Case("apart", ((1,), (2,), (1, 2)))

SMALL = {GROWN: 8109, SHIFTED: 1555, BRIDGED: 10660, APART: 2945}
"""The cases of CI, each with its number of states."""
LARGE = {
    RETRIED: 33875,
    Case("three overheard", ((1, 2), (1, 2, 3), (2, 3)), is_overheard=True): 96755,
    Case("two pairs", ((1, 2), (1, 2, 3), (3, 4))): 71764,
}
BUGS = {
    BRIDGED.with_bug(bugs.only_the_earlier_voters_finish): "BS1",
    BRIDGED.with_bug(bugs.a_second_record_with_absent_voters_is_ignored): "BS2",
    APART.with_bug(bugs.the_first_of_two_records_is_finished): "BS2",
    SHIFTED.with_bug(bugs.a_record_is_finished_without_its_absent_voters): "BS2",
    SHIFTED.with_bug(bugs.an_absent_voter_rules_a_record_out): "BS1",
    RETRIED.with_bug(bugs.a_new_node_rules_a_record_out): "BS1",
    RETRIED.with_bug(bugs.finishing_needs_the_same_nodes, checks_progress=True): "BS3",
    RETRIED.with_bug(bugs.a_majority_is_enough, checks_progress=True): "BS3",
    APART.with_bug(bugs.a_node_enters_a_later_list_of_any_cluster): "BS2",
    SHIFTED.with_bug(bugs.a_trimmed_node_stays_outside): "BS4",
}
"""The property that each injected bug violates."""
