"""The voters of all simulations, by number, and the voter lists that they form.

Voter 2 runs on node n2. If that node loses its ledger, voter 102 takes the place of voter 2.
"""

from functools import cache
from typing import NamedTuple

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus.messages import Offer
from polity_cli.core.consensus.quorum import QuorumPercentage, QuorumRule, SimpleMajority
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet, first_record
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import voter_list_codec

ROLE = "leader"
POLITY = b"a polity"
MAJORITY = QuorumPercentage(0.5, 1)

REPLACED = 100
"""The number of a node's second voter, minus the number of its first one."""

QUORUMS = {1: (1, 1), 2: (2, 2), 3: (2, 3), 4: (3, 3), 5: (3, 4), 7: (4, 6)}
"""The size of the classic and of the fast quorum of a majority of so many voters.

Monitors and model checkers use these numbers, so that they share no arithmetic with the code they check.
"""


def voter_id(number: int) -> bytes:
    return b"voter%03d" % number if number < REPLACED else replacement_id(number - REPLACED)


def replacement_id(node: int) -> bytes:
    """The id of the voter that a node has after its ledger was lost."""
    return b"other%03d" % node


def node_of(voter: int) -> int:
    return voter % REPLACED


def name_of(voter: int) -> str:
    return f"n{voter}" if voter < REPLACED else f"n{node_of(voter)} replaced"


class Voters(NamedTuple):
    """A set of voters with their quorum rule, and the sizes `q` and `f` of its classic and fast quorum."""

    numbers: tuple[int, ...]
    q: int
    f: int
    rule: QuorumRule = MAJORITY

    @property
    def voter_set(self) -> VoterSet:
        listed = (Enrolled(voter_id(i), f"n{node_of(i)}") for i in self.numbers)
        return VoterSet(tuple(sorted(listed)), self.rule)


def majority_of(*numbers: int) -> Voters:
    return Voters(numbers, *QUORUMS[len(numbers)])


ONE, THREE, FOUR, FIVE = (majority_of(*range(n)) for n in (1, 3, 4, 5))
ALL_OF_THREE = Voters((0, 1, 2), 3, 3, SimpleMajority)
FOUR_OF_FIVE = Voters((0, 1, 2, 3, 4), 4, 4, QuorumPercentage(0.7, 1))

FIXED = {"3": THREE, "3all": ALL_OF_THREE, "4": FOUR, "5": FIVE}
"""The voter lists of schedules without reconfiguration."""

CHANGING: dict[str, tuple[Voters, ...]] = {
    "1-3": (ONE, THREE),
    "3-4": (THREE, FOUR),
    "4-3": (FOUR, majority_of(1, 2, 3), THREE),
    "3-5": (THREE, FIVE),
    "5-3": (FIVE, THREE, majority_of(2, 3, 4)),
    "7-4": (majority_of(*range(7)), majority_of(3, 4, 5, 6)),
    "3-others": (THREE, majority_of(3, 4, 5)),
    "3-rule": (THREE, ALL_OF_THREE),
    "5-rule": (FIVE, FOUR_OF_FIVE),
    "3-replaced": (THREE, majority_of(0, 1, REPLACED + 2)),
    "5-replaced": (FIVE, majority_of(0, 1, 2, REPLACED + 3, REPLACED + 4)),
}
"""Of schedules with reconfiguration: the first voter list, and those that coordinators may want."""

WANDERING: dict[str, tuple[Voters, ...]] = {
    "among-4": (THREE, majority_of(1, 2, 3), majority_of(0, 1, 3), FOUR),
    "among-5": (ONE, THREE, majority_of(3), majority_of(2, 3, 4)),
    "among-6": (THREE, majority_of(3, 4, 5), majority_of(0, 3, 4)),
}
"""Likewise, of random scripts."""

SCRIPTED: dict[str, tuple[Voters, ...]] = {
    "5-3-7": (FIVE, majority_of(0, 1, 5), majority_of(*range(1, 8))),
}
"""Likewise, of written scripts only."""


def voter_lists_of(shape: str) -> tuple[Voters, ...]:
    """All voter lists of a schedule of this shape, the first one first."""
    return (FIXED[shape],) if shape in FIXED else (CHANGING | WANDERING | SCRIPTED)[shape]


def node_count(shape: str) -> int:
    """The number of nodes that ever have a voter in a schedule of this shape."""
    return 1 + max(node_of(voter) for voters in voter_lists_of(shape) for voter in voters.numbers)


@cache
def first_voter_list(voters: Voters) -> VoterList:
    return first_record(POLITY, voters.voter_set.voters, voters.rule)


def enter(ledger: Ledger, record: VoterList) -> None:
    """Have a voter enter this voter list, as if it had just been bootstrapped."""
    for offer in _offers(record):
        handler.handle(ledger, offer)


@cache
def _offers(record: VoterList) -> tuple[Offer, ...]:
    return epochs.offers(b"founding", record, voter_list_codec, chosen=True)


def entered_record(ledger: Ledger) -> VoterList | None:
    """The voter list that a voter has entered."""
    record = ledger.record(ledger.me().digest)
    return None if record is None else _decoded(record)


@cache
def _decoded(record: bytes) -> VoterList:
    return voter_list_codec.decode_record(record)
