"""Defines ballots, the totally ordered proposal numbers. A ballot is either classic or fast.

Ballots are ordered by round, then by the proposer's id, then by kind. So `b < b.fast`, and no ballot lies
between the two. Each attempt has a new random proposer id, and sends one value for each role. A classic
ballot therefore has one proposer, and one value in each register. (Lamport, Fast Paxos, 2006, describes the
two kinds.)
"""

from typing import NamedTuple, override

CLASSIC = 0
FAST = 1

ID_BYTES = 8
"""The length of all random ids: of proposers, claims, voters and clusters."""

MAX_ROUND = 2**62
"""The highest round in a message. The round after it still fits into the integers of SQLite and msgpack."""

MAX_JUMP = 2**43
"""How far one message may raise a voter's round. Without a limit, a few messages could use up all rounds."""

MAX_TIME_ROUND = 3 * 2**40
"""The highest round that is derived from the time of day in milliseconds, which reaches it in 2074.

A voter that missed this round must still accept the rounds that follow. So the value is well below
`MAX_JUMP`.
"""


class Ballot(NamedTuple):
    """A proposal number. `proposer` is the id of an attempt, and `kind` is CLASSIC or FAST."""

    round: int
    proposer: bytes
    kind: int = CLASSIC

    @property
    def is_fast(self) -> bool:
        return self.kind == FAST

    @property
    def fast(self) -> Ballot:
        """The fast ballot of the same round and proposer."""
        return Ballot(self.round, self.proposer, FAST)

    @property
    def classic(self) -> Ballot:
        """The classic ballot of the same round and proposer."""
        return Ballot(self.round, self.proposer, CLASSIC)

    @override
    def __str__(self) -> str:
        proposer = f".{self.proposer.hex()[:6]}" if self.proposer else ""
        return f"{self.round}{proposer}{'/fast' if self.is_fast else ''}"


ZERO = Ballot(0, b"")


def round_of_time(time_s: float) -> int:
    """Return the lowest round of a new ballot at this time of day.

    A wrong clock only causes extra attempts.
    """
    return max(0, min(int(time_s * 1000), MAX_TIME_ROUND))
