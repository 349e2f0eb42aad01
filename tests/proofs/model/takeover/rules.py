"""The states of the take-over's model, and the steps between them.

There are three voters, and some runs that each win at most one tenure. Run 0 is the first holder. Any step
may be delayed for any time, so a run that dies needs no step of its own: it takes no further step.

Time is real time, in ticks, and clocks are as wrong as a lease allows. On the slowest clock a command runs
for its whole lease, counted from the request for the renewal. On the fastest clock a voter counts the lease
down just as fast, from the arrival of that request.
"""

from collections.abc import Callable, Iterator
from enum import Enum, IntEnum
from functools import partial
from itertools import combinations, product
from typing import NamedTuple

VACANT, BY_HAND = -1, -2
"""Holders that are no run."""


class Bug(Enum):
    SHORT_LEASE = "a lease makes no allowance for clocks"
    STALE_LEASES = "a taker trusts the leases that it read before the transfer"
    NO_TERM_GUARD = "the term does not guard a take-over"
    NO_SLOT_GUARD = "the slot does not guard a take-over"
    EARLY_RENEWAL = "a winner renews while it waits for the earlier command"
    REBOOT_FORGETS = "a reboot ends a lease"
    POLL_IGNORES_OLDER = "a taker ignores the leases of earlier electorates"
    HANDOVER_IGNORES_OLDER = "a winner ignores the leases of earlier electorates"
    NO_MARK = "a lease that is over suffices, without the mark"
    NEEDS_A_LEASE = "a holder that never had a lease keeps the role"
    ONE_VOTER = "a taker believes one voter"
    CONFIRMS_FIRST = "a holder confirms first, and renews afterwards"
    DEADLINE_FROM_ANSWER = "a holder counts its time from the answer"
    REBOOT_REVIVES = "a reboot revives a lease that is over"
    REBOOT_FORGETS_OLDER = "a reboot ends the leases of earlier electorates"
    REBOOT_TAKES_TIME = "a voter assumes that its reboot took time"
    AGES_TOO_FAST = "a voter records a running lease as over"
    ENDS_RECALLED = "a voter ends the lease of a role that was recalled, not released"
    EARLIEST_LEASE = "a taker goes by the earliest term that the voters show"
    CHANGE_ASKS_ONE = "a change hands on the leases of one voter"
    CHANGE_DROPS_OLDER = "a change drops the leases that an earlier change handed on without their roles"


class Case(NamedTuple):
    """`leases` has the ticks of each run's lease. No tenure begins after term `terms`.

    If `keeps`, run 0 has `--keep`. If `by_hand`, users recall and transfer the role. The voter list
    changes up to `changes` times. With `names`, a change may hand on the lease itself, and not only a bound
    for all roles. With `slots`, each run has a slot, and a taker's poll takes less than a tick.
    If `is_calm`, no voter reboots and no renewal arrives again. If `ages`, voters may record at any time what
    is left of their leases; otherwise they behave like earlier versions, which never do.
    """

    name: str
    leases: tuple[int, ...] = (2, 1)
    terms: int = 3
    keeps: bool = False
    by_hand: bool = False
    changes: int = 0
    names: bool = False
    slots: bool = False
    is_calm: bool = False
    ages: bool = False
    bug: Bug | None = None


class Phase(IntEnum):
    IDLE = 0
    POLLING = 1
    TAKING = 2
    HANDING_OVER = 3
    WAITING = 4
    READY = 5
    RENEWING = 6
    CONFIRMING = 7
    OVER = 8


class Role(NamedTuple):
    term: int = 0
    holder: int = VACANT
    is_marked: bool = False
    has_slot: bool = False
    is_released: bool = True


class Run(NamedTuple):
    """`term` is the run's own term, or the term that it wants to take over. Its command may run for
    `runs_for` more ticks. The other fields belong to one phase:

    polling, taking         `has_slot` as the run saw it; `heard` is (1,) if a voter showed the term's lease,
                            and (0,) if it showed a running lease of an earlier term
    handing over            `heard` is the first answer: term, ticks left, older ticks
    waiting                 `ticks` until the earlier command must have ended
    renewing, confirming    `ticks` for which the command may run if the role is confirmed
    """

    phase: Phase = Phase.IDLE
    term: int = 0
    runs_for: int = 0
    ticks: int = 0
    has_slot: bool = False
    heard: tuple[int, ...] = ()


class Voter(NamedTuple):
    """The latest lease, and the ticks that are left of the leases of earlier voter lists.

    After a reboot, `left` and `older` resume with `saved` and `older_saved`, which the ledger shows.

    `answered` has a bit for each run whose current query only this voter has answered. Runs thus name no
    voter, and sorting the voters merges all states that differ only in the voters' order.
    """

    term: int = 0
    left: int = 0
    length: int = 0
    older: int = 0
    saved: int = 0
    older_saved: int = 0
    answered: int = 0


Voters = tuple[Voter, ...]


class World(NamedTuple):
    role: Role
    runs: tuple[Run, ...]
    voters: Voters
    may_change: int


Step = tuple[str, World]
TAKES_OVER = "takes the role over"
_OVER = Run(Phase.OVER)


class Rules:
    """The steps of one case, with its bug if it has one."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self._bug = case.bug

    def start(self) -> World:
        return World(Role(), (Run(),) * len(self.case.leases), (Voter(),) * 3, self.case.changes)

    def lease_of(self, who: int) -> int:
        return self.case.leases[who] - (self._bug is Bug.SHORT_LEASE)

    def progress(self, world: World, who: int, silent: int = -1) -> Iterator[Step]:
        """The steps by which a run gets on. The voter in the place `silent` does not answer."""
        run = world.runs[who]
        match run.phase:
            case Phase.IDLE:
                yield from self._stand(world, who)
            case Phase.TAKING:
                yield self._take(world, who)
            case Phase.READY if self._bug is not Bug.CONFIRMS_FIRST or _holds(world, who):
                asking = Run(Phase.RENEWING, run.term, run.runs_for, self.case.leases[who])
                yield "asks for a renewal", _move(world, who, asking)
            case Phase.CONFIRMING:
                yield self._confirm(world, who)
            case Phase.POLLING | Phase.HANDING_OVER | Phase.RENEWING:
                is_second = any(voter.answered >> who & 1 for voter in world.voters)
                hear = {Phase.POLLING: self._poll, Phase.HANDING_OVER: self._hand_over}.get(
                    run.phase, self._renew
                )
                for at, voter in enumerate(world.voters):
                    if at != silent and not voter.answered >> who & 1:
                        yield from hear(world, who, at, is_second)

    def setbacks(self, world: World, who: int) -> Iterator[Step]:
        """The other steps of a run."""
        run = world.runs[who]
        if run.phase is Phase.POLLING:
            yield "stops polling", _move(world, who, Run())
        if run.phase is Phase.RENEWING and run.runs_for:
            yield "gives a renewal up", _move(world, who, Run(Phase.READY, run.term, run.runs_for))
        if run.phase is Phase.WAITING and self._bug is Bug.EARLY_RENEWAL:
            for at, voter in enumerate(world.voters):
                yield "renews early", _put(world, at, _leased(voter, run.term, self.lease_of(who)))
        if run.runs_for and _holds(world, who) and not self._keeps(who):
            released = world._replace(role=Role(world.role.term))
            yield "ends its command, and releases the role", _move(released, who, _OVER)

    def incidents(self, world: World) -> Iterator[Step]:
        """What voters, the network and users do."""
        role, voters = world.role, world.voters
        sent = sorted({(voter.term, voter.length) for voter in voters if voter.term})
        for at, voter in enumerate(() if self.case.is_calm else voters):
            for term, length in sent:
                if (copied := _leased(voter, term, length)) != voter:
                    yield f"a renewal of term {term} arrives late, or again", _put(world, at, copied)
            if (rebooted := self.rebooted(voter)) != voter:
                yield "a voter reboots", _put(world, at, rebooted)
            if self.case.ages and (aged := self.aged(voter)) != voter:
                yield "a voter records what is left of its leases", _put(world, at, aged)
            is_released = role.is_released or (role.holder == VACANT and self._bug is Bug.ENDS_RECALLED)
            if self.case.ages and is_released and voter.saved:
                yield "a voter learns of the release", _put(world, at, voter._replace(left=0, saved=0))
        if self.case.by_hand and role.holder != VACANT and role.term < self.case.terms:
            yield "a user recalls the role", world._replace(role=Role(role.term, is_released=False))
            given = Role(role.term + 1, BY_HAND, is_released=False)
            yield "a user transfers the role", world._replace(role=given)
        if world.may_change and role.term:
            for changed in _changes(world, ages=self.case.ages):
                yield "the electorate changes", changed
            for changed in self._changes_by_name(world) if self.case.names else ():
                yield "the electorate changes, and hands the lease on", changed

    def _changes_by_name(self, world: World) -> Iterator[World]:
        """A quorum lists its running leases, any voters are replaced, and a new quorum records the latest."""
        found = set()
        for listing in combinations(world.voters, 1 if self._bug is Bug.CHANGE_ASKS_ONE else 2):
            term, left = max(((it.term, it.left) for it in listing if it.left), default=(0, 0))
            older = 0 if self._bug is Bug.CHANGE_DROPS_OLDER else max(it.older for it in listing)
            found |= _recorded(
                world, partial(_handed, term=term, left=left, older=older, ages=self.case.ages)
            )
        return _changed(world, found)

    def aged(self, voter: Voter) -> Voter:
        saved = 0 if self._bug is Bug.AGES_TOO_FAST else voter.left
        return voter._replace(saved=saved, older_saved=voter.older)

    def rebooted(self, voter: Voter) -> Voter:
        """A reboot takes no time, which is the worst case for safety."""
        left, older = voter.saved, max(voter.older, voter.older_saved)
        if self._bug is Bug.REBOOT_FORGETS:
            left = 0
        elif self._bug is Bug.REBOOT_REVIVES:
            left = voter.length
        elif self._bug is Bug.REBOOT_TAKES_TIME:
            left = max(0, left - 1)
        elif self._bug is Bug.REBOOT_FORGETS_OLDER:
            older = 0
        return Voter(voter.term, left, voter.length, older, *voter[4:])

    def tick(self, world: World) -> World:
        runs, expired = [], 0
        for who, run in enumerate(world.runs):
            if run.runs_for == 1:
                runs.append(_OVER)  # the watchdog ends the command
                expired |= 1 << who
            elif run.phase is Phase.WAITING and run.ticks == 1:
                runs.append(Run(Phase.READY, run.term))
            elif run.phase is Phase.POLLING and self.case.slots:
                runs.append(run._replace(heard=()))
                expired |= 1 << who
            else:
                runs.append(run._replace(runs_for=max(0, run.runs_for - 1), ticks=max(0, run.ticks - 1)))
        voters = tuple(
            Voter(term, max(0, left - 1), length, max(0, older - 1), saved, older_saved, answered & ~expired)
            for term, left, length, older, saved, older_saved, answered in world.voters
        )
        return World(world.role, tuple(runs), voters, world.may_change)

    def _keeps(self, who: int) -> bool:
        return self.case.keeps and who == 0

    def _stand(self, world: World, who: int) -> Iterator[Step]:
        role = world.role
        if role.term >= self.case.terms or (who and not role.term):
            return
        if role.holder == VACANT:
            yield "wins the vacant role", self._win(world, who, waits=not role.is_released)
        elif role.is_marked or self._bug is Bug.NO_MARK:
            yield "finds a holder", _move(world, who, Run(Phase.POLLING, role.term, has_slot=role.has_slot))

    def _win(self, world: World, who: int, *, waits: bool) -> World:
        role = Role(world.role.term + 1, who, not self._keeps(who), is_released=False)
        return _move(
            world._replace(role=role), who, Run(Phase.HANDING_OVER if waits else Phase.READY, role.term)
        )

    def _poll(self, world: World, who: int, at: int, is_second: bool) -> Iterator[Step]:
        """Only answers whose latest lease is over count. After any others the run asks again."""
        run, voter = world.runs[who], world.voters[at]
        if voter.term > run.term or (voter.older and self._bug is not Bug.POLL_IGNORES_OLDER):
            return
        if voter.left and voter.term == run.term and not (is_second and self._bug is Bug.EARLIEST_LEASE):
            return
        if voter.term == run.term or voter.left:
            run = run._replace(heard=max(run.heard, (int(voter.term == run.term),)))
        needs_lease = self._bug in (Bug.NO_MARK, Bug.NEEDS_A_LEASE)
        if not is_second and self._bug is not Bug.ONE_VOTER:
            yield "hears of no running lease of the holder", _answer(world, who, run, at)
        elif run.heard == (1,) or not (run.heard or needs_lease):
            taking = Run(Phase.TAKING, run.term, has_slot=run.has_slot)
            yield "knows that the lease is over", _move(world, who, taking)

    def _take(self, world: World, who: int) -> Step:
        run, role = world.runs[who], world.role
        if (
            role.holder == VACANT
            or role.term >= self.case.terms
            or (role.term != run.term and self._bug is not Bug.NO_TERM_GUARD)
            or (role.has_slot != run.has_slot and self._bug is not Bug.NO_SLOT_GUARD)
        ):
            return "is refused by the guard", _move(world, who, Run())
        return TAKES_OVER, self._win(world, who, waits=self._bug is not Bug.STALE_LEASES)

    def _hand_over(self, world: World, who: int, at: int, is_second: bool) -> Iterator[Step]:
        run, voter = world.runs[who], world.voters[at]
        heard = voter.term, voter.left, 0 if self._bug is Bug.HANDOVER_IGNORES_OLDER else voter.older
        if not is_second:
            yield "reads a lease", _answer(world, who, run._replace(heard=heard), at)
            return
        term, left, _ = max(heard, run.heard)
        ticks = 0 if term > run.term else max(left, heard[2], run.heard[2])
        waiting = Run(Phase.WAITING if ticks else Phase.READY, run.term, ticks=ticks)
        yield f"reads a second lease, and waits {ticks} ticks", _move(world, who, waiting)

    def _renew(self, world: World, who: int, at: int, is_second: bool) -> Iterator[Step]:
        run = world.runs[who]
        world = _put(world, at, _leased(world.voters[at], run.term, self.lease_of(who)))
        if is_second:
            yield "has renewed with a quorum", _move(world, who, run._replace(phase=Phase.CONFIRMING))
        else:
            yield "has renewed with a voter", _answer(world, who, run, at)

    def _confirm(self, world: World, who: int) -> Step:
        run, holds = world.runs[who], _holds(world, who)
        if not holds and self._bug is not Bug.CONFIRMS_FIRST:
            # A command may ignore TERM, so it keeps the time that it has.
            return "has lost the role", _move(world, who, Run(Phase.OVER, runs_for=run.runs_for))
        if holds and self.case.slots:
            world = world._replace(role=world.role._replace(has_slot=True))
        ticks = self.case.leases[who] if self._bug is Bug.DEADLINE_FROM_ANSWER else run.ticks
        if not ticks:
            return "is confirmed too late", _move(world, who, _OVER)
        return f"may run its command for {ticks} ticks", _move(world, who, Run(Phase.READY, run.term, ticks))


def _holds(world: World, who: int) -> bool:
    return world.role.holder == who and world.role.term == world.runs[who].term


def _leased(voter: Voter, term: int, length: int) -> Voter:
    if (term, length) < (voter.term, voter.left):
        return voter
    return Voter(term, length, length, voter.older, length, *voter[-2:])


def _put(world: World, at: int, voter: Voter) -> World:
    role, runs, voters, may_change = world
    return World(role, runs, (*voters[:at], voter, *voters[at + 1 :]), may_change)


def _move(world: World, who: int, run: Run) -> World:
    """The run goes to another phase, and forgets who has answered it."""
    role, runs, voters, may_change = world
    bit = 1 << who
    voters = tuple([Voter(*it[:-1], it.answered ^ bit) if it.answered & bit else it for it in voters])
    return World(role, (*runs[:who], run, *runs[who + 1 :]), voters, may_change)


def _answer(world: World, who: int, run: Run, at: int) -> World:
    """The run has the first answer to its query, from the voter in this place."""
    voter = world.voters[at]
    return _put(_move(world, who, run), at, Voter(*voter[:-1], voter.answered | 1 << who))


def _changes(world: World, *, ages: bool) -> Iterator[World]:
    """A quorum reports its longest lease, any voters are replaced, and a new quorum records that time."""
    times = sorted(max(voter.left, voter.older) for voter in world.voters)
    found = set()
    for longest in set(times[1:]):
        found |= _recorded(world, partial(_handed, term=0, left=0, older=longest, ages=ages))
    return _changed(world, found)


def _handed(voter: Voter, *, term: int, left: int, older: int, ages: bool) -> Voter:
    if left:
        voter = _leased(voter, term, left)
    return voter._replace(older=older, older_saved=older if ages else 0) if older > voter.older else voter


def _recorded(world: World, record: Callable[[Voter], Voter]) -> set[Voters]:
    """All sets of new voters, of which one has missed the record."""
    choices = [(Voter(*voter[:-1]), Voter()) for voter in world.voters]
    return {
        tuple(sorted(it if at == missed else record(it) for at, it in enumerate(voters)))
        for voters in product(*choices)
        for missed in range(3)
    }


def _changed(world: World, found: set[Voters]) -> Iterator[World]:
    """Answers of the old voter list count no longer."""
    runs = tuple(run._replace(heard=()) for run in world.runs)
    return (World(world.role, runs, voters, world.may_change - 1) for voters in sorted(found))
