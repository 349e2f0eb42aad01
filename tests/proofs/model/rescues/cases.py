"""The sequences of commands. Before each, n1 to n3 vote, n4 and n5 are spares, and the role is unused."""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus.operation import Purpose
from tests.proofs.planted_bugs import rescue_horizons as bugs


class RescueKind(Enum):
    GROUP = "rescue the group"
    ALONE = "rescue a permanent voter"


class Change(NamedTuple):
    voters: tuple[int, ...]


class Case(NamedTuple):
    name: str
    commands: tuple[Purpose | Change | RescueKind, ...]
    kills: int = 0
    """How many commands may be killed."""
    clock_rate: int = 0
    """By how many rounds the time of day advances from one command to the next."""
    message_bytes: int = 1 << 20
    has_straggler: bool = False
    """Whether a survivor may bring its ledger from before the first rescue to the second."""
    bug: Callable | None = None

    def with_bug(self, bug: Callable) -> Case:
        return self._replace(name=bug.__name__, bug=bug)


ELECT, RECALL, FORGET, WHO = Purpose.ELECT, Purpose.RECALL, Purpose.FORGET, Purpose.QUERY
RESCUE, RESCUE_ALONE = RescueKind
GROW, SWAP, SHRINK = Change((1, 2, 3)), Change((2, 3, 4)), Change((4,))

FORGOTTEN = Case("forgotten", (ELECT, RESCUE, ELECT, GROW, RECALL, FORGET, SWAP, RESCUE, WHO, ELECT))
REUSED = Case("reused", (RESCUE, ELECT, RECALL, GROW, FORGET, SWAP, ELECT, RESCUE, ELECT), clock_rate=10)
UNKNOWN = Case("unknown", (ELECT, RESCUE, GROW, SWAP, ELECT, RESCUE, ELECT), message_bytes=650)
PERMANENT = Case("permanent", (ELECT, RESCUE, GROW, ELECT, RESCUE_ALONE, SHRINK, ELECT))
KILLED = Case("killed", (RESCUE, ELECT, RECALL, GROW, FORGET, RESCUE, ELECT), kills=1)
CONTESTED = Case("contested", (RESCUE, GROW, ELECT, SHRINK, ELECT), kills=1)
STRAGGLER = Case(
    "straggler", (ELECT, RECALL, RESCUE, GROW, ELECT, RESCUE, ELECT), clock_rate=10, has_straggler=True
)

SMALL = {
    FORGOTTEN: 402,
    REUSED: 273,
    UNKNOWN: 182,
    PERMANENT: 65,
    STRAGGLER: 318,
    KILLED: 483,
    CONTESTED: 7316,
}
"""The cases of CI, each with its number of states."""
LARGE = {UNKNOWN._replace(name="unknown+kill", kills=1): 7388}
BUGS = {
    UNKNOWN.with_bug(bugs.a_group_rescue_creates_no_horizon): "H1",
    UNKNOWN.with_bug(bugs.new_voters_get_no_horizon): "L1",
    UNKNOWN.with_bug(bugs.the_lowest_horizon_is_passed_on): "L1",
    REUSED.with_bug(bugs.a_change_raises_the_horizon): "H2",
    FORGOTTEN.with_bug(bugs.a_second_rescue_ignores_the_floor): "H1",
    STRAGGLER.with_bug(bugs.the_oldest_survivor_sets_the_floor): "H1",
    STRAGGLER.with_bug(bugs.a_known_role_jumps_from_below_the_floor): "H1",
    PERMANENT.with_bug(bugs.a_permanent_voter_drops_the_floor): "H1",
    REUSED.with_bug(bugs.the_first_survivor_has_the_newest_register): "H3",
    FORGOTTEN.with_bug(bugs.a_rescue_revives_forgotten_roles): "H3",
}
"""The property that each injected bug violates."""
