"""What is explored: who votes before and after, which operations in which epochs, which coordinators.

Epoch 1 is that of the old voters, 2 the joint one, 3 that of the new voters; in a case with an old
horizon these are the epochs 3 to 5, because only an earlier change can have left one. An operation makes one
attempt in each of its epochs, in this order, and may end or die in any of them. It begins with a stand, on
any vacancy that some ledger shows, if it `stands`; otherwise, and whenever it comes from an older epoch, it
prepares. Ballots may have any order, except that those of one operation rise.
"""

from collections.abc import Iterator
from itertools import permutations
from typing import Any, NamedTuple

from polity_cli.core.consensus.operation import Purpose
from tests.proofs.model.ids import Attempt, Order, distinct_orders
from tests.proofs.model.ways import BOTH, DIRECT, NAMES, SERF, Ways

Numbers = tuple[int, ...]


class Op(NamedTuple):
    """An operation of the node n<home>."""

    name: str
    purpose: Purpose
    epochs: tuple[int, ...]
    stands: bool = False
    home: int = 0


class Coordinator(NamedTuple):
    """A process that finishes the reconfiguration from the joint epoch on; with a `target`, it begins one.

    One that is `ahead` makes the whole change of the case, and first carries roles over in the old epoch.
    One that `raises` is the coordinator of commit 290e780. `first_epoch` is that of the old voters.
    """

    name: str
    target: Numbers = ()
    ahead: bool = False
    raises: bool = False
    first_epoch: int = 1

    @property
    def epochs(self) -> tuple[int, ...]:
        old, joint = self.first_epoch, self.first_epoch + 1
        return (old, joint) if self.ahead else (old,) if self.target else (joint,)


class Case(NamedTuple):
    """A change from the `old` voters to the `new` ones. With `news`, what is chosen is announced."""

    name: str
    old: Numbers
    new: Numbers
    ops: tuple[Op, ...]
    coordinators: tuple[Coordinator, ...] = (Coordinator("C"),)
    news: bool = False
    highest: Attempt | None = None
    """Explore only those orders in which this ballot is above all others."""
    forgotten: bool = False
    """The role was forgotten before, and some voters missed that; see `past.py`."""
    other_forgotten: bool = False
    """Only another role was forgotten before; all voters know who holds this one."""
    unknown: bool = False
    """With `other_forgotten`: no voter has heard of this role."""
    ledgers: str = ""
    """What each voter has of a forgotten role, by the letters of `past.py`."""
    limit: int | None = None
    """Explore only so many states of each order, those of the fewest actions."""
    ways: Ways = SERF
    crowded: bool = False
    """Voters know more roles than fit into an answer by Serf; see `crowd.py`."""
    long_waits: bool = False
    """Coordinators may wait so long that they ask role by role."""

    def by(self, ways: Ways) -> Case:
        """The same case with other ways to the voters."""
        return self._replace(name=f"{self.name}@{NAMES[ways]}", ways=ways)

    @property
    def proposers(self) -> tuple[Op | Coordinator, ...]:
        return (*self.ops, *self.coordinators)

    @property
    def first_epoch(self) -> int:
        return self.coordinators[0].first_epoch

    @property
    def has_past(self) -> bool:
        return self.forgotten or self.other_forgotten or bool(self.ledgers)

    @property
    def promises(self) -> str:
        """What is checked."""
        return f"S1-S3, S5: {self.name}, {len(self.old)} voters to {len(self.new)}"

    @property
    def bound(self) -> str:
        """What is bounded, in words."""
        words = "; one ballot per operation and epoch, one per coordinator"
        if self.highest is not None:
            words += f"; {self.proposers[self.highest[0]].name}{self.highest[1]} highest"
        if self.limit is not None:
            words += f"; the first {self.limit:,} states of each order"
        return words

    def orders(self) -> Iterator[Order]:
        """Each order of the ballots, up to like proposers."""
        attempts = [(i, epoch) for i, proposer in enumerate(self.proposers) for epoch in proposer.epochs]
        for order in distinct_orders(attempts, self._exchanges()):
            if self.highest in (None, order[-1]):
                yield order

    def _exchanges(self) -> Iterator[tuple[int, ...]]:
        """Every exchange of proposers that differ in nothing but their names and nodes."""
        kinds = [
            (type(it), it._replace(name="", home=0) if isinstance(it, Op) else it._replace(name=""))
            for it in self.proposers
        ]
        fixed = None if self.highest is None else self.highest[0]
        for exchange in permutations(range(len(kinds))):
            alike = all(kinds[i] == kinds[j] for i, j in enumerate(exchange))
            if alike and (fixed is None or exchange[fixed] == fixed):
                yield exchange

    def name_order(self, order: Order) -> str:
        """An order in words, lowest first, such as "A1 < C2 < B3": B3 is the ballot of B in epoch 3."""
        return " < ".join(f"{self.proposers[i].name}{epoch}" for i, epoch in order)


def elect(name: str, home: int, *epochs: int, stands: bool = False) -> Op:
    return Op(name, Purpose.ELECT, epochs, stands, home)


def recall(name: str, *epochs: int) -> Op:
    return Op(name, Purpose.RECALL, epochs, home=9)


def query(name: str, *epochs: int) -> Op:
    return Op(name, Purpose.QUERY, epochs, home=8)


THREE, OTHERS, FOUR, FIVE = (0, 1, 2), (3, 4, 5), (0, 1, 2, 3), (0, 1, 2, 3, 4)
SHAPES: dict[str, tuple[Numbers, Numbers]] = {
    "1-3": ((0,), THREE),
    "1-4": ((0,), FOUR),
    "1-other": ((0,), (1,)),
    "3-1": (THREE, (0,)),
    "3-4": (THREE, FOUR),
    "3-5": (THREE, FIVE),
    "5-3": (FIVE, THREE),
    "3-others": (THREE, OTHERS),
}
"""Old and new voters, by the names of `tests/proofs/simulator/voter_lists.py`."""


def across(shape: str, what: str, *ops: Op, **more: Any) -> Case:
    """A case with these operations."""
    return Case(f"{shape}/{what}", *SHAPES[shape], ops, **more)


_STANDS = (elect("A", 0, 1, stands=True), elect("B", 5, 3, stands=True))
STANDS = {shape: across(shape, "stands", *_STANDS) for shape in SHAPES}
"""One operation stands before the change, and one after it."""

LIMITS = {"3-4": 20_000, "3-5": 20_000, "3-others": 20_000}
_JOINT = (elect("A", 0, 2), elect("B", 5, 2, 3))
JOINT = {shape: across(shape, "joint", *_JOINT, limit=LIMITS.get(shape)) for shape in SHAPES}
"""Two operations are in the joint epoch, and one of them goes on in the next."""

HANDED_ON = across("1-3", "handed-on", *_STANDS, coordinators=(Coordinator("C"), Coordinator("D")))
"""Two coordinators finish the change: each may go on where the other one died."""

MEETING = across("1-3", "meeting", elect("A", 0, 2), elect("B", 5, 2))
"""Two operations meet in the joint epoch, and neither goes on."""

SETTLED = across("3-4", "settled", elect("A", 0, 1), elect("B", 5, 3, stands=True))
"""What all old voters accepted need not be carried over, as they are a quorum of the new ones."""

ANNOUNCED = across("1-3", "announced", elect("A", 0, 1), recall("R", 3), news=True)
"""Voters know a tenure as confirmed, accept it again in the change, and may miss that it is over."""

_RAISES = (Coordinator("C", raises=True),)
FORGOTTEN = across(
    "1-3", "forgotten", elect("A", 0, 2), elect("B", 5, 3, stands=True), forgotten=True, coordinators=_RAISES
)
"""A change by an old coordinator leaves a forgotten role behind, while its name comes back."""

OVERLOOKED = across(
    "1-3", "overlooked", elect("B", 5, 3, stands=True), other_forgotten=True, coordinators=_RAISES
)
"""The change forgets another role, at a ballot above that of this one."""

ONE_ACCEPTS = across("1-3", "one-accepts", elect("A", 0, 1), elect("B", 5, 3, stands=True))
"""The only old voter has accepted what the new ones need not know."""

RIVALS = Case("3-4/rivals", THREE, FOUR, (), (Coordinator("C", FOUR), Coordinator("D", (0, 1))))
"""Two coordinators begin different changes."""

THREE_RIVALS = RIVALS._replace(
    name="3-4/three-rivals", coordinators=(*RIVALS.coordinators, Coordinator("E", (0, 1)))
)

TRAVELLING_VOTES = across("1-4", "votes-travel", elect("A", 0, 1, stands=True), elect("B", 5, 2, 3))
"""Nodes that are not enrolled yet vote before the change: a fast quorum of the new voters."""

UNLISTED_VOTES = TRAVELLING_VOTES._replace(name="1-4/votes-unlisted", long_waits=True)
"""The same, and the coordinator may use lists without ballots, which only the old voters make."""

BEGUN = Case("3-4/begun", THREE, FOUR, (), (Coordinator("C", FOUR),))
"""One coordinator begins a change."""

STAND_IN_JOINT_EPOCH = across("1-3", "joint-stand", elect("A", 0, 2, stands=True), elect("B", 5, 2, 3))
LATE_ACCEPT = Case("3-2-others/late-accept", THREE, (0, 3, 4), (elect("A", 0, 1, 3), elect("B", 5, 3)))

NEW_NAME = across(
    "1-3", "new-name", elect("A", 0, 2), other_forgotten=True, unknown=True, coordinators=_RAISES
)
"""The first election for a role meets a change that forgets another role."""

COMES_BACK = across("3-4", "comes-back", elect("A", 0, 2), forgotten=True, coordinators=_RAISES)
"""One of the old voters has missed that the role was forgotten, and may be asked for a list."""

AHEAD = across("3-1", "ahead", elect("A", 0, 1), coordinators=(Coordinator("C", ahead=True),))
"""The role is carried over before the joint epoch, while two voters that will leave may still decide it."""

CROWD = across("1-other", "crowd", elect("A", 0, 1), crowded=True)
"""Lists have pages, roles are carried over in a group, and answers by Serf lack some of its roles."""

ROLE_BY_ROLE = across("1-other", "role-by-role", elect("A", 0, 2), crowded=True, long_waits=True)
"""Roles that fit into no answer are carried over by themselves, and so are all if voters stay silent."""

LONG_WAITS = across("1-3", "long-waits", elect("A", 0, 1), long_waits=True)
"""Some voters do not answer messages about several roles, as busy hooks may not."""

TOMBSTONE = across("1-3", "tombstone", elect("A", 0, 2), elect("B", 5, 3, stands=True), ledgers="T-U")
"""A tombstone is carried over while its name comes back, and a new voter remembers its last holder."""

TOMBSTONE_SETTLED = across("3-4", "tombstone-settled", elect("B", 5, 3, stands=True), ledgers="TTT-")
"""The tombstone is skipped if all new voters list, and carried over if one does not."""

TOMBSTONE_AHEAD = AHEAD._replace(name="3-1/tombstone-ahead", ledgers="UTT")
"""The only voter that stays has missed the forgetting, and the name comes back before the joint epoch."""


def _with_horizon(what: str, ledgers: str, *ops: Op) -> Case:
    """n0 and n1 leave, n3 and n4 come. Only n0 has the horizon of an old coordinator that died."""
    coordinators = (Coordinator("C", first_epoch=3),)
    return Case(f"3-3/{what}", THREE, (2, 3, 4), ops, coordinators, ledgers=ledgers)


MISSED = _with_horizon("missed", "HTTTU", elect("B", 5, 5))
"""The tombstone looks settled without n4, which has missed the forgetting."""

SKIPPED = _with_horizon("skipped", "HTTT-", elect("B", 5, 5))
"""If all new voters list, the tombstone stays below the horizon, and their promises have to protect it."""

DELETED = _with_horizon("deleted", "HT---", elect("B", 5, 5))
"""The horizon is all that the quorum of n0 and n2 has left of the role."""

CI = (
    TRAVELLING_VOTES,
    *(STANDS[shape] for shape in ("1-3", "3-1", "3-4", "3-others")),
    MEETING,
    SETTLED,
    ANNOUNCED,
    FORGOTTEN,
    OVERLOOKED,
    HANDED_ON,
    RIVALS,
    NEW_NAME,
    TOMBSTONE,
    TOMBSTONE_SETTLED,
    TOMBSTONE_AHEAD.by(DIRECT),
    MISSED,
    SKIPPED,
    DELETED,
    ROLE_BY_ROLE,
    *(case.by(DIRECT) for case in (STANDS["1-3"], AHEAD, CROWD)),
    *(case.by(BOTH) for case in (STANDS["1-3"], COMES_BACK, CROWD, LONG_WAITS)),
    AHEAD._replace(name="3-1/ahead-outbid", highest=(0, 1)).by(BOTH),
)
"""These take a minute."""

FULL = (
    across("3-4", "announced", elect("A", 0, 1, stands=True), recall("R", 3), news=True),
    STANDS["3-5"],
    STANDS["5-3"],
    *(JOINT[shape] for shape in ("1-3", "3-1", "3-4", "3-5", "3-others")),
    across("1-3", "recall+elect", recall("R", 2), elect("B", 5, 2, 3)),
    across("1-3", "elect+recall", elect("A", 0, 2), recall("R", 2, 3)),
    across("1-3", "through", elect("A", 0, 1, 2), elect("B", 5, 2, 3)),
    across("1-3", "stand-through", elect("A", 0, 1, 2, stands=True), elect("B", 5, 2, 3)),
    *(case.by(BOTH) for case in (STANDS["3-4"], MEETING, FORGOTTEN, AHEAD, ROLE_BY_ROLE)),
)
"""These take minutes."""
FLOORS = {
    "1-3/tombstone": 5_100,
    "3-4/tombstone-settled": 130,
    "3-1/tombstone-ahead@direct": 5_800,
    "3-3/missed": 7_100,
    "3-3/skipped": 7_200,
    "3-3/deleted": 3_600,
    "1-3/new-name": 560,
    "1-other/role-by-role": 840,
    "1-3/stands@direct": 920,
    "3-1/ahead@direct": 2_900,
    "1-other/crowd@direct": 70,
    "1-3/stands@both-ways": 1_000,
    "3-4/comes-back@both-ways": 380,
    "1-other/crowd@both-ways": 160,
    "1-3/long-waits@both-ways": 1_500,
    "3-1/ahead-outbid@both-ways": 1_300,
    "3-4/stands@both-ways": 7_100,
    "1-3/meeting@both-ways": 19_100,
    "1-3/forgotten@both-ways": 6_100,
    "3-1/ahead@both-ways": 12_000,
    "1-other/role-by-role@both-ways": 2_100,
    "1-3/forgotten": 3_000,
    "1-3/overlooked": 70,
    "1-3/announced": 1_100,
    "3-4/announced": 8_600,
    "1-4/votes-travel": 21_900,
    "1-3/stands": 700,
    "3-1/stands": 1_100,
    "3-4/stands": 3_800,
    "3-5/stands": 21_800,
    "5-3/stands": 23_100,
    "3-others/stands": 22_400,
    "1-3/handed-on": 20_000,
    "3-4/rivals": 100,
    "1-3/meeting": 15_900,
    "3-4/settled": 2_100,
    "1-3/joint": 82_900,
    "3-1/joint": 25_200,
    "3-4/joint": 86_900,
    "3-5/joint": 239_000,
    "3-others/joint": 240_000,
    "1-3/recall+elect": 22_400,
    "1-3/elect+recall": 21_500,
    "1-3/through": 189_000,
    "1-3/stand-through": 153_000,
}
"""The states of each case in all orders of its ballots, rounded down."""
