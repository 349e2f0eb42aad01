"""S1 to S3 and S5, judged in every state over all that its voters may still become.

Two tenures may both be chosen later if each voter can become one that has cast the votes which that takes:
voters take messages without anybody's help. So a state is refused if, without a further message of any
proposer,

    S1, S2   two tenures may be chosen that do not belong to one chain
    S2       the role may be filled below a horizon that a voter has, which would outbid that decision
    S3       a tenure may be chosen whose operation has ended without effect
    S5       two records may be chosen for one epoch, or a voter may enter one that is not chosen

Of what is chosen already, S3 is broken by an outcome that names a tenure which is not chosen, and by a read
at one instant that settles anything but the newest chosen tenure. If disjoint quorums of two epochs decide,
that breaks S1 or S2: votes count in their own epoch, but tenures are compared across all.
"""

from collections.abc import Iterable
from itertools import combinations, pairwise
from typing import TYPE_CHECKING

from polity_cli.core.consensus import listing, tally
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.horizon import NO_CLAIM
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.checkers.invariants import conflict
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import operation_of
from tests.proofs.model.reconfiguration import past
from tests.proofs.model.reconfiguration.lists import Lists
from tests.proofs.model.reconfiguration.voters import Vote
from tests.proofs.model.reconfiguration.votes import bits
from tests.proofs.model.search import State
from tests.proofs.model.ways import SERF

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.model.reconfiguration.space import Act, ReconfigurationSpace


class SafetyChecker:
    """Judges the states of one space."""

    def __init__(self, space: ReconfigurationSpace) -> None:
        self._space, self._voters, self._votes = space, space.voters, space.votes
        self._ids = space.proposers.voters
        self._reads_ahead = space.case.has_past or space.case.ways != SERF
        """Whether reads also meet voters that no operation of the case has made enter a newer epoch."""
        self._lists = Lists(space.voters, space.case.ways)
        self._begins_changes = any(c.target for c in space.case.coordinators)
        self._conflicts: dict[tuple[int, int], str] = {}
        self._judged: set[tuple[object, ...]] = set()
        self._already_read: set[tuple[object, ...]] = set()
        self._quorums: dict[tuple[VoterList, tuple[int, ...]], list[tuple[int, ...]]] = {}
        self.reads = 0

    def check(self, state: State) -> None:
        """Raise Violation if this state breaks a promise, or may come to break one."""
        denied = frozenset(i for i, progress in enumerate(self._space.progress_of(state)) if progress.denied)
        key = (state[0], self._space.asked(state[1]), denied, state[2:])
        if key in self._judged:
            return
        self._judged.add(key)
        self._check_future(state, denied)
        self._check_horizon(state)
        self._check_reads(state)
        if self._reads_ahead:
            for entered in self._space.all_entered(state):
                self._check_reads(entered)
        if self._begins_changes:
            self._check_records(state)

    # What is chosen.

    def _chosen(self, state: State) -> set[Chosen]:
        """The tenures of the role that are chosen."""
        votes = self._votes.votes_of(self._votes.chosen.items[state[2]])
        return {Chosen(ZERO, VACANT), *(Chosen(v.ballot, v.tenure) for v in votes if v.role != VOTER_LIST)}

    def check_outcome(self, act: Act, state: State) -> None:
        """Raise Violation if an action ends an operation with an untrue outcome."""
        outcome = act.action.outcome
        if outcome is None or outcome.verdict in (Verdict.UNKNOWN, Verdict.NO_QUORUM):
            return
        name = self._space.case.proposers[act.proposer].name
        chosen = self._chosen(state)
        told = f"{name} ends with {outcome.verdict.value} ({outcome.tenure})"
        if outcome.tenure is None or outcome.tenure not in {c.tenure for c in chosen}:
            raise Violation(f"S3: {told}, and that is not chosen")
        if outcome.chosen is not None and outcome.chosen not in chosen:
            raise Violation(f"S3: {told}, and would announce what is not chosen")
        took_effect = outcome.verdict in (Verdict.WON, Verdict.RECALLED)
        if took_effect != (operation_of(outcome.tenure.claim) == act.proposer):
            raise Violation(f"S3: {told}, which has another claim")

    def _check_reads(self, state: State) -> None:
        """Whichever quorum of one epoch a read hears now, it settles the newest chosen tenure, or nothing."""
        voters = [self._voters.voters.items[voter] for voter in state[3:]]
        mark = (state[0], state[2], *((it.epoch, it.role, it.stored, it.voter_list) for it in voters))
        if mark in self._already_read:
            return
        self._already_read.add(mark)
        chosen = self._chosen(state)
        term = max(c.tenure.term for c in chosen)
        for epoch, record in self._space.known(state[0]).items():
            there = tuple([i for i, it in enumerate(voters) if it.epoch == epoch])
            for some in self._quorums_of(record, there):
                self.reads += 1
                registers = {self._ids[i]: voters[i].role for i in some}
                found = tally.settled(registers, record)
                if found is not None and (found not in chosen or found.tenure.term < term):
                    listed = ", ".join(f"{c.tenure} at {c.ballot}" for c in sorted(chosen))
                    raise Violation(
                        f"S3: a read in epoch {epoch} settles {found.tenure} at {found.ballot}, "
                        f"and chosen are {listed}"
                    )
                lists = self._lists.shown(record, {self._ids[i]: voters[i] for i in some})
                for shown in {listing.current(registers, record), *lists} - {None}:
                    if shown.term < term or all(shown != c.tenure for c in chosen):
                        raise Violation(f"S3: a list in epoch {epoch} shows {shown}, and the term is {term}")
                if None in lists and not all(c.tenure.is_unused for c in chosen if c.tenure.term == term):
                    raise Violation(f"S3: a list in epoch {epoch} lacks the role, which is in term {term}")

    def _quorums_of(self, record: VoterList, positions: tuple[int, ...]) -> list[tuple[int, ...]]:
        """All quorums among the voters at these positions."""
        known = self._quorums.get((record, positions))
        if known is None:
            known = self._quorums[record, positions] = [
                some
                for many in range(1, len(positions) + 1)
                for some in combinations(positions, many)
                if record.is_quorum({self._ids[i] for i in some})
            ]
        return known

    def _check_horizon(self, state: State) -> None:
        """The horizon takes no role away from its holder."""
        chosen = sorted(self._chosen(state), key=lambda it: it.tenure.term)
        for before, after in pairwise(chosen):
            if after.tenure.claim == NO_CLAIM and not before.tenure.is_unused:
                raise Violation(f"S2: {after.tenure} at the horizon {after.ballot} follows {before.tenure}")

    # What may be chosen.

    def _check_future(self, state: State, denied: Iterable[int]) -> None:
        now = (state[3:], state[0], self._space.asked(state[1]))
        certain = self._votes.chosen.items[state[2]]
        possible = list(bits(certain | self._votes.possible(*now)))
        for i in possible:
            vote = self._voters.votes.items[i]
            by = operation_of(vote.tenure.claim) if vote.role != VOTER_LIST else None
            if by is not None and by in denied:
                name = self._space.case.proposers[by].name
                raise Violation(f"S3: {name} has ended without effect, and {vote.tenure} may be chosen")
            is_refilled = vote.role != VOTER_LIST and vote.tenure.term > past.GONE.term
            if is_refilled and vote.ballot < past.HORIZON and "H" in self._space.case.ledgers:
                raise Violation(f"S2: {vote.tenure} may be chosen at {vote.ballot}, below a voter's horizon")
        for one, other in combinations(possible, 2):
            broken = self._conflict(one, other)
            is_certain = certain >> one & 1 or certain >> other & 1
            if broken and (is_certain or self._votes.may_both(one, other, self._votes.masks(*now))):
                raise Violation(broken)

    def _conflict(self, one: int, other: int) -> str:
        """Which promise is broken if both of these are chosen, and how; "" if none is."""
        key = (one, other)
        known = self._conflicts.get(key)
        if known is None:
            votes = self._voters.votes.items
            known = self._conflicts[key] = _conflict(votes[one], votes[other])
        return known

    def _check_records(self, state: State) -> None:
        """Raise Violation if a voter may enter a joint record that no quorum has accepted."""
        asked = self._space.asked(state[1])
        votes = self._votes.votes_of(self._votes.chosen.items[state[2]])
        chosen = {vote.tenure.holder for vote in votes if vote.role == VOTER_LIST}
        for voter in state[3:]:
            for after in self._voters.reachable(voter, state[0], asked):
                it = self._voters.voters.items[after]
                if it.epoch == 2 and it.digest.hex() not in chosen:
                    raise Violation("S5: a voter enters a record of epoch 2 that is not chosen")


def _conflict(one: Vote, other: Vote) -> str:
    if one.role != other.role:
        return ""
    if one.role == VOTER_LIST:
        two = one.epoch == other.epoch and one.tenure.holder != other.tenure.holder
        return f"S5: two records may be chosen for epoch {one.epoch + 1}" if two else ""
    broken = conflict(Chosen(one.ballot, one.tenure), Chosen(other.ballot, other.tenure), operation_of)
    return broken and f"{broken} (votes of epochs {one.epoch} and {other.epoch})"
