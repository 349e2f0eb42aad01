"""One role, its holder, a successor, and voters whose agents keep beats
(`polity_cli/core/voter/heartbeats.py`).

The holder confirms by beats or by `Renew`. The successor may get the role at any moment, as by a transfer.
Each voter's step is a step of its own, so any message may be lost or late, and time may pass between any two
steps. Times are the ticks that are left. Clocks are exact: `takeover/` has the margin for wrong clocks.

Three kinds of processes may answer for a voter: its agent, a process of this version without the agent's
memory, and a process of an earlier version. A shorter answer is never safer, so the model takes the shortest.
For the same reason a reboot is a crash of the agent here: it can only lengthen the rows.
"""

from collections.abc import Iterator
from enum import Enum
from itertools import combinations
from typing import NamedTuple

LEASE, BOUND = 2, 3
NONE = -1


class Bug(Enum):
    ONE_ROUND_TRIP = "one beat is a confirmation"
    IGNORES_REGISTER = "a beat ignores a later tenure"
    IGNORES_BOUND = "a beat ignores the bound"
    IGNORES_EPOCH = "a beat ignores the epoch"
    NEEDS_NO_NOTE = "a beat needs no note"
    READS_FIRST = "a beat reads the ledger before it is recorded"
    RECORDS_WHILE_ENDING = "a beat is recorded while its note is being deleted"
    JOINT_HEARTBEATS = "beats are kept in a joint epoch"
    END_LEAVES_NO_ROW = "a deleted note leaves no row"
    CUTS_EARLY = "the bound is cut before the last note goes"
    START_TRUSTS_ROW = "a starting agent trusts the row"
    HOOK_TRUSTS_ROW = "a process without the memory trusts the row"
    LIST_IGNORES_NOTES = "a change lists only the rows"
    LISTS_EARLY = "a list is made before its epoch is committed"
    BOUND_HIDES_CHANGE = "the lease of a change vanishes under the bound"
    NAMES_CUT_BOUND = "a change shortens the bound without covering the lease"
    RAISE_FORGETS_REAL = "a raised bound forgets the real lease"
    CUT_FORGETS_REAL = "a cut bound forgets the real lease"
    LIST_FORGETS_REAL = "a change does not list the real lease under a bound"
    START_TAKES_BOUND = "a starting agent takes the bound for the lease"
    HOOK_TAKES_BOUND = "a process without the memory takes the bound for the lease"
    LISTS_BOUND = "a change lists the bound"


class Case(NamedTuple):
    """`voter_sets` are the voter lists in their order, with a digit for each voter."""

    name: str
    voter_sets: tuple[str, ...] = ("0",)
    agents: str = "012"
    """The voters that have an agent of this version."""
    has_threads: bool = False
    """Whether a beat and the deletion of a note take two steps each, as they do in the agent's threads."""
    is_steady: bool = False
    """Whether agents never stop, and raise their bounds in time. The other cases show what happens if not."""
    is_prompt: bool = False
    """Whether all voters enter a record as soon as it is chosen."""
    is_cut_off: bool = False
    """Whether the holder reaches no voter, and only the lease of an earlier change covers its command."""
    rivals: int = 0
    """How often another coordinator starts to list while the first one's message is under way."""
    bug: Bug | None = None


class Voter(NamedTuple):
    epoch: int = 1
    knows_successor: bool = False
    row: int = 0
    whole: int = 0
    """The row of VOTER_LIST, as earlier versions read it."""
    real: int = 0
    """Its real part. The row is a bound if that is less."""
    has_note: bool = False
    memory: int = NONE
    ending: int = NONE
    """What the agent is about to save as a plain row, in place of the note."""
    is_halfway: bool = False
    """The agent has done the first half of the holder's present beat."""
    has_kept: bool = False
    has_answered: bool = False
    has_served_change: bool = False


class Attempt(NamedTuple):
    """The holder's confirmation. The command may run for `left` if it succeeds."""

    is_heartbeat: bool
    epoch: int
    left: int = LEASE


class World(NamedTuple):
    voters: tuple[Voter, ...]
    runs_for: int = 0
    attempt: Attempt | None = None
    asked_in: int = 0
    """The epoch of the successor's question; 0 until the successor is chosen."""
    waits_for: int = 0
    epoch: int = 1
    """The newest chosen record. Even epochs are joint."""
    listed: int = 0
    is_listed: bool = False
    stray: int = 0
    """The lease in the message of a coordinator that is no longer followed, or has finished."""
    rivals: int = 0

    @property
    def is_taken(self) -> bool:
        return self.asked_in > 0


Steps = Iterator[tuple[str, World]]


class Rules:
    def __init__(self, case: Case) -> None:
        self._case = case
        self._bug = case.bug
        self._is_blind = case.bug in (Bug.ONE_ROUND_TRIP, Bug.IGNORES_REGISTER)
        self._voter_sets = [[int(digit) for digit in voter_set] for voter_set in case.voter_sets]
        self._ids = range(1 + max(map(max, self._voter_sets)))
        self._agents = [who for who in self._ids if str(who) in case.agents]

    def start(self) -> World:
        case = self._case
        left = LEASE * case.is_cut_off
        reals = [left * (who in self._voter_sets[0]) for who in self._ids]
        voters = (Voter(whole=max(real, BOUND * case.is_steady), real=real) for real in reals)
        return World(tuple(voters), runs_for=left, rivals=case.rivals)

    def is_quorum(self, world: World, epoch: int, flag: str) -> bool:
        voter_sets = self._voter_sets_in(epoch)
        return all(
            2 * sum(getattr(world.voters[who], flag) for who in voter_set) > len(voter_set)
            for voter_set in voter_sets
        )

    def _voter_sets_in(self, epoch: int) -> list[list[int]]:
        return self._voter_sets[(epoch - 1) // 2 : epoch // 2 + 1]

    def _voters_in(self, world: World, epoch: int) -> list[tuple[int, Voter]]:
        return [(who, world.voters[who]) for who in sorted(set().union(*self._voter_sets_in(epoch)))]

    def _has_left(self, who: int, epoch: int) -> bool:
        """Then no answer of this voter counts any more, unless a bug lets it answer in another epoch."""
        return self._bug is None and not any(
            who in voter_set for voter_set in self._voter_sets[(epoch - 1) // 2 :]
        )

    def steps(self, world: World) -> Steps:
        yield "a tick passes", self._tick(world)
        yield from self._holder(world)
        yield from self._successor(world)
        yield from self._change(world)
        for who, voter in enumerate(world.voters):
            if voter.epoch < world.epoch:
                after = voter._replace(epoch=world.epoch)
                if self._has_left(who, world.epoch):
                    after = after._replace(row=0, whole=0, real=0, has_note=False, memory=NONE, ending=NONE)
                yield f"voter {who} enters epoch {world.epoch}", _with(world, who, after)
            if who in self._agents and not self._has_left(who, voter.epoch):
                for what, after in self._agent(voter):
                    yield f"agent {who} {what}", _with(world, who, after)

    def _tick(self, world: World) -> World:
        voters = tuple(
            it._replace(
                row=_less(it.row),
                whole=it.whole if self._case.is_steady and it.whole == BOUND else _less(it.whole),
                real=_less(it.real),
                memory=_less(it.memory),
                ending=_less(it.ending),
            )
            for it in world.voters
        )
        after = world._replace(
            voters=voters, runs_for=_less(world.runs_for), waits_for=_less(world.waits_for)
        )
        if world.attempt is None or world.attempt.left == 1:
            return _attempting(after, None)
        return after._replace(attempt=world.attempt._replace(left=world.attempt.left - 1))

    # What a voter shows

    def shown(self, voter: Voter) -> tuple[int, int]:
        """The answers of the agent, and of a process of this version without the memory."""
        plain = max(voter.row, voter.real)
        if not voter.has_note:
            return plain, plain
        full = {Bug.HOOK_TRUSTS_ROW: 0, Bug.HOOK_TAKES_BOUND: BOUND}.get(self._bug, LEASE)
        known = full if voter.memory == NONE else voter.memory
        return max(plain, min(known, voter.whole)), max(plain, min(full, voter.whole))

    def _shortest(self, voter: Voter) -> int:
        return min(*self.shown(voter), max(voter.row, voter.whole))

    def _listed(self, voter: Voter) -> int:
        match self._bug:
            case Bug.LIST_IGNORES_NOTES:
                return max(voter.row, voter.real)
            case Bug.LIST_FORGETS_REAL if voter.real < voter.whole:
                return self._shortest(voter._replace(real=0))
            case Bug.LISTS_BOUND:
                return max(voter.row, voter.whole)
        return self._shortest(voter)

    # An agent

    def _agent(self, voter: Voter) -> Iterator[tuple[str, Voter]]:
        """Other roles may cause or keep a bound, so the agent may raise it without a note, or cut it late."""
        bug = self._bug
        if voter.epoch % 2 or bug is Bug.JOINT_HEARTBEATS:
            raised = voter._replace(whole=BOUND, real=0 if bug is Bug.RAISE_FORGETS_REAL else voter.real)
            yield "raises the bound", raised
            if not voter.has_note:
                yield "notes the lease", raised._replace(has_note=True, memory=LEASE)
        if self._case.is_steady:
            return
        if not voter.has_note or bug is Bug.CUTS_EARLY:
            real = 0 if bug is Bug.CUT_FORGETS_REAL and voter.real < voter.whole else voter.real
            yield "cuts the bound", voter._replace(whole=real, real=real)
        if voter.ending != NONE:
            yield "deletes the note", self._ended(voter, voter.ending)
        elif voter.memory != NONE and self._case.has_threads:
            yield "closes the lease", voter._replace(ending=voter.memory)
        elif voter.memory != NONE:
            yield "deletes the note", self._ended(voter, voter.memory)
        yield "crashes", voter._replace(memory=NONE, ending=NONE, is_halfway=False)
        if voter.has_note and voter.memory == NONE:
            full = {Bug.START_TRUSTS_ROW: 0, Bug.START_TAKES_BOUND: BOUND}.get(bug, LEASE)
            yield "starts", voter._replace(memory=min(full, voter.whole))

    def _ended(self, voter: Voter, rest: int) -> Voter:
        row = voter.row if self._bug is Bug.END_LEAVES_NO_ROW else max(voter.row, rest)
        return voter._replace(row=row, has_note=False, memory=NONE, ending=NONE)

    def _recorded(self, voter: Voter, attempt: Attempt) -> Voter | None:
        is_open = voter.ending == NONE or self._bug is Bug.RECORDS_WHILE_ENDING
        if voter.memory != NONE and is_open:
            return voter._replace(memory=LEASE)
        return voter if self._bug is Bug.NEEDS_NO_NOTE else None

    def _checked(self, voter: Voter, attempt: Attempt) -> Voter | None:
        bug = self._bug
        may_keep = (
            (voter.epoch == attempt.epoch or bug is Bug.IGNORES_EPOCH)
            and (attempt.epoch % 2 or bug is Bug.JOINT_HEARTBEATS)
            and (not voter.knows_successor or bug is Bug.IGNORES_REGISTER)
            and (voter.has_note or bug is Bug.NEEDS_NO_NOTE)
            and (voter.whole >= attempt.left or bug is Bug.IGNORES_BOUND)
        )
        return voter if may_keep else None

    def _beaten(self, voter: Voter, attempt: Attempt) -> Iterator[tuple[str, Voter]]:
        first, second = self._recorded, self._checked
        if self._bug is Bug.READS_FIRST:
            first, second = second, first
        half = voter if voter.is_halfway else first(voter, attempt)
        if half and self._case.has_threads and not voter.is_halfway:
            yield "begins to answer the beat", half._replace(is_halfway=True)
        elif half and (done := second(half, attempt)):
            yield "keeps the beat", done._replace(is_halfway=False, has_kept=True)

    # The holder and its successor

    def _epochs(self, world: World) -> list[int]:
        """The epochs in which a query can get answers, now or later."""
        return sorted({world.epoch, *(voter.epoch for voter in world.voters)})

    def _holder(self, world: World) -> Steps:
        # An attempt that starts later meets the successor at some voter of each quorum.
        if not world.is_taken and not self._case.is_cut_off:
            for epoch in self._epochs(world):
                yield f"the holder beats in epoch {epoch}", _attempting(world, Attempt(True, epoch))
                yield f"the holder renews in epoch {epoch}", _attempting(world, Attempt(False, epoch))
        if (attempt := world.attempt) is None:
            return
        for who, voter in self._voters_in(world, attempt.epoch):
            if not attempt.is_heartbeat and voter.epoch == attempt.epoch:
                yield f"voter {who} saves the lease", _put(world, who, row=LEASE, has_kept=True)
            elif attempt.is_heartbeat and who in self._agents:
                for what, after in self._beaten(voter, attempt):
                    yield f"agent {who} {what}", _with(world, who, after)
        # The second beat, or `who`, needs a quorum that knows no successor. Its records only lengthen leases.
        may_succeed = not world.is_taken or (attempt.is_heartbeat and self._is_blind)
        if may_succeed and self.is_quorum(world, attempt.epoch, "has_kept"):
            after = world._replace(runs_for=max(world.runs_for, attempt.left))
            yield "the holder is confirmed", _attempting(after, None)

    def _successor(self, world: World) -> Steps:
        if not world.is_taken:
            # Unless a bug blinds it, the attempt now fails, and nothing depends on who knows the successor.
            count = len(self._ids) // 2 + 1 if self._is_blind else len(self._ids)
            for quorum in combinations(self._ids, count):
                after = world if self._is_blind else _attempting(world, None)
                for who in quorum:
                    after = _put(after, who, knows_successor=True)
                for epoch in self._epochs(world):
                    what = f"the voters {quorum} choose the successor, which asks in epoch {epoch}"
                    yield what, after._replace(asked_in=epoch)
            return
        for epoch in range(world.asked_in + 1, world.epoch + 1):
            after = _for_all(world, has_answered=False)._replace(asked_in=epoch, waits_for=0)
            yield f"the successor asks in epoch {epoch}", after
        for who, voter in self._voters_in(world, world.asked_in):
            left = self._shortest(voter)
            is_too_short = left < max(world.runs_for, world.attempt.left if world.attempt else 0)
            if voter.epoch == world.asked_in and not voter.has_answered and is_too_short:  # else B1 holds
                after = _put(world, who, has_answered=True)._replace(waits_for=max(world.waits_for, left))
                yield f"voter {who} answers {left}", after

    # A change of the voters

    def _change(self, world: World) -> Steps:
        is_joint = world.epoch % 2 == 0
        if not is_joint and world.epoch // 2 + 1 < len(self._voter_sets):
            yield "the joint record is chosen", self._next_epoch(world._replace(stray=0))
        for who, voter in enumerate(world.voters):
            if world.stray and voter.epoch == world.epoch // 2 * 2:
                for what, after in self._handed_on(voter, world.stray):
                    yield f"voter {who} saves {what}, late", _with(world, who, after)
        if is_joint:
            yield from self._hand_on(world) if world.is_listed else self._list(world)

    def _next_epoch(self, world: World) -> World:
        world = world._replace(epoch=world.epoch + 1)
        return _for_all(world, epoch=world.epoch) if self._case.is_prompt else world

    def _list(self, world: World) -> Steps:
        if self.is_quorum(world, world.epoch - 1, "has_served_change"):
            yield "the list is complete", _for_all(world, has_served_change=False)._replace(is_listed=True)
            return
        for who in self._voter_sets[world.epoch // 2 - 1]:
            voter = world.voters[who]
            if not voter.has_served_change and (voter.epoch == world.epoch or self._bug is Bug.LISTS_EARLY):
                left = self._listed(voter)
                after = _put(world, who, has_served_change=True)._replace(listed=max(world.listed, left))
                yield f"voter {who} lists {left}", after

    def _hand_on(self, world: World) -> Steps:
        afresh = _for_all(world, has_served_change=False)._replace(listed=0, is_listed=False)
        if not world.listed or self.is_quorum(world, world.epoch, "has_served_change"):
            stray = world.stray or world.listed
            yield "the new record is chosen", self._next_epoch(afresh._replace(stray=stray))
        if world.rivals:
            yield "a rival starts to list", afresh._replace(stray=world.listed, rivals=world.rivals - 1)
        for who, voter in enumerate(world.voters):
            if world.listed and voter.epoch == world.epoch:
                for what, after in self._handed_on(voter, world.listed):
                    yield (
                        f"voter {who} saves {what}",
                        _with(world, who, after._replace(has_served_change=True)),
                    )

    def _handed_on(self, voter: Voter, left: int) -> Iterator[tuple[str, Voter]]:
        """A message names the lease, or has a lease for all roles. Other roles may need a short one."""
        named = voter._replace(row=max(voter.row, left))
        yield f"{left} for the role", named
        yield f"{left} for all roles", self._for_all_roles(voter, left)
        yield (
            f"{left} for the role, and 1 for all roles",
            self._for_all_roles(voter if self._bug is Bug.NAMES_CUT_BOUND else named, 1),
        )

    def _for_all_roles(self, voter: Voter, left: int) -> Voter:
        is_bound = voter.real < voter.whole and self._bug is not Bug.BOUND_HIDES_CHANGE
        return voter._replace(whole=left, real=left) if is_bound or left >= voter.whole else voter


def _less(ticks: int) -> int:
    return ticks - (ticks > 0)


def _with(world: World, who: int, voter: Voter) -> World:
    return World((*world.voters[:who], voter, *world.voters[who + 1 :]), *world[1:])


def _put(world: World, who: int, **fields: int) -> World:
    return _with(world, who, world.voters[who]._replace(**fields))


def _for_all(world: World, **fields: int) -> World:
    return World(tuple(voter._replace(**fields) for voter in world.voters), *world[1:])


def _attempting(world: World, attempt: Attempt | None) -> World:
    if world.attempt is not None:
        world = _for_all(world, is_halfway=False, has_kept=False)
    return world._replace(attempt=attempt)
