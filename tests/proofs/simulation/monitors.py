"""Monitors of the promises S1, S2 and S5: they see each voter's ledger whenever it changes.

    S1  one tenure per term
    S2  tenures form one chain, in which terms only grow
    S5  a reconfiguration never lets two disjoint quorums decide

A vote counts in the epoch of the voter list that its voter has entered, and in the next one while it is the
newest vote of that voter. A tenure is chosen once, in one epoch, every roll of voters has a quorum of votes
for it at one ballot; at a fast ballot a fast quorum, and only where there is a single roll.

S3, that outcomes are linearizable, is judged on the whole history of a role (`tests/proofs/checkers/`).
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from polity_cli.core.consensus.ballot import CLASSIC, ZERO, Ballot
from polity_cli.core.consensus.horizon import NO_CLAIM
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.invariants import check_parity, check_register, conflict, is_use, without_fast_vote
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.voter_lists import Voters, first_voter_list, name_of


class _Quorums(NamedTuple):
    voters: frozenset[str]
    q: int
    f: int


class VoterListMonitor:
    """Checks S5: which voter list each voter enters, and that it was chosen before.

    `wanted` are the sets of voters that some coordinator may propose, beside the first one. Voters are known
    by name, see `name_of`.
    """

    def __init__(self, first: VoterList, wanted: Iterable[Voters]) -> None:
        self._quorums = {
            voters.voter_set: _Quorums(frozenset(map(name_of, voters.numbers)), voters.q, voters.f)
            for voters in wanted
        }
        self._records = {first.epoch: first}
        self._chosen = {first.epoch: _digest_of(first)}
        self._votes: dict[tuple[int, Ballot, str], set[str]] = defaultdict(set)
        self._epochs: dict[str, int] = {}
        self.claims: set[bytes] = set()
        """The claims of the reconfigurations whose record some voter has accepted."""

    @classmethod
    def of(cls, voters: Voters) -> VoterListMonitor:
        """The monitor of a voter list that does not change, and that all its voters have entered."""
        monitor = cls(first_voter_list(voters), [voters])
        monitor._epochs = {name_of(number): 1 for number in voters.numbers}
        return monitor

    @property
    def newest(self) -> VoterList:
        """The newest voter list that a voter has entered."""
        return self._records[max(self._records)]

    def epoch_of(self, voter: str) -> int:
        """The epoch that a voter has entered; 0 if none."""
        return self._epochs.get(voter, 0)

    def entered(self, voter: str, epoch: int, digest: bytes, data: bytes | None) -> None:
        """A voter has entered the voter list whose record is `data`."""
        before = self.epoch_of(voter)
        if epoch < before:
            raise Violation(f"S5: {voter} goes back from epoch {before} to {epoch}")
        self._epochs[voter] = epoch
        if self._chosen.get(epoch) != digest:
            raise Violation(f"S5: {voter} enters a record of epoch {epoch} that is not chosen")
        if epoch not in self._records:
            assert data is not None, "a voter that enters a record holds it"
            record = voter_list_codec.decode_record(data)
            if record.epoch != epoch or any(
                voter_set not in self._quorums for voter_set in record.voter_sets
            ):
                raise Violation(
                    f"S5: {voter} enters a record of epoch {epoch} that no coordinator wants: {record}"
                )
            last = self._records.get(epoch - 1)
            if last is not None and not _follows(last, record):
                raise Violation(f"S5: the record of epoch {epoch} does not follow the one before: {record}")
            self._records[epoch] = record

    def accepted(self, voter: str, register: Register) -> None:
        """A voter's register of the voter list holds this now.

        The new voters alone are enough to choose the successor of a joint record: only one can be proposed.
        """
        epoch, digest = self.epoch_of(voter), register.tenure.holder
        if digest is None or register.tenure.term != epoch + 1:
            return
        votes = self._votes[epoch, register.accepted, digest]
        votes.add(voter)
        self.claims.add(register.tenure.claim)
        quorums = self._quorums[self._records[epoch].voter_sets[-1]]
        if len(votes & quorums.voters) < quorums.q:
            return
        if self._chosen.setdefault(epoch + 1, bytes.fromhex(digest)) != bytes.fromhex(digest):
            raise Violation(f"S5: two records of epoch {epoch + 1} are chosen")

    def is_chosen(self, record: VoterList) -> bool:
        return self._chosen.get(record.epoch) == _digest_of(record)

    def is_enough(self, votes: set[str], epoch: int, *, fast: bool) -> bool:
        """True if these votes choose a tenure in this epoch."""
        voter_sets = [self._quorums[voter_set] for voter_set in self._records[epoch].voter_sets]
        if fast:
            return len(voter_sets) == 1 and len(votes & voter_sets[0].voters) >= voter_sets[0].f
        return all(len(votes & voter_set.voters) >= voter_set.q for voter_set in voter_sets)


class RoleMonitor:
    """Checks S1 and S2 for one role, by the votes that its voters ever cast. It refuses

    - two values at one classic ballot;
    - a ledger in which a promise, an accepted or a confirmed ballot sinks;
    - an acceptance below a promise, unless it is of a tenure that is chosen;
    - an acceptance above a chosen tenure of another tenure that does not come after it;
    - two chosen tenures that do not belong to one chain;
    - a confirmation of a tenure that is not chosen, and an answer that says more than the ledger holds.
    """

    def __init__(self, voter_lists: VoterListMonitor) -> None:
        self._voter_lists = voter_lists
        self._votes: dict[Chosen, dict[int, set[str]]] = {}
        self._values: dict[Ballot, Tenure] = {ZERO: VACANT}
        self._registers: dict[str, Register] = {}
        self._withdrawn: dict[str, Ballot] = {}
        self.chosen: dict[Ballot, Tenure] = {}

    def changed(self, voter: str, after: Register) -> None:
        """A voter's ledger holds this register now; at first it holds an empty one."""
        before = self._registers.get(voter, _EMPTY)
        if after is before or after == before:
            return
        check_register(voter, before, after)
        if after.accepted == before.accepted and after.tenure != before.tenure:
            raise Violation(f"S1: {voter} takes another tenure at {after.accepted}: {after.tenure}")
        self._registers[voter] = after
        if after.accepted != before.accepted:
            if after.accepted < before.promised and not self.has_chosen(after.accepted, after.tenure):
                raise Violation(
                    f"S1: {voter} promised {before.promised}, and accepts {after.tenure} at {after.accepted}"
                )
            if after.accepted.is_fast:
                # Before it votes, a voter accepts again the vacancy that the tenure fills.
                self.accepted(voter, after.accepted._replace(kind=CLASSIC), after.tenure.vacancy_before())
            self.accepted(voter, after.accepted, after.tenure)
        # A voter that missed a role takes the horizon for it, which counts only with a quorum.
        is_known = after.confirmed.claim == NO_CLAIM or self.has_chosen(
            after.confirmed_ballot, after.confirmed
        )
        if after.confirmed_ballot != before.confirmed_ballot and not is_known:
            raise Violation(
                f"S3: {voter} confirmed {after.confirmed} at {after.confirmed_ballot}, which is not chosen"
            )

    def entered(self, voter: str, register: Register) -> None:
        """A voter has entered another epoch, and holds this register there: its newest vote counts there too.

        Entering may change the register in one way only: a fast vote is withdrawn, to the vacancy it was cast
        on.
        """
        before = self._registers.get(voter, _EMPTY)
        if register != before and before.accepted.is_fast:
            self._withdrawn[voter] = max(before.accepted, self._withdrawn.get(voter, ZERO))
            before = without_fast_vote(before)
        if register.tenure.claim == NO_CLAIM:  # the horizon is known to be chosen now
            before = before._replace(confirmed_ballot=register.confirmed_ballot, confirmed=register.confirmed)
        if register != before:
            raise Violation(f"S1: {voter} enters an epoch with {register}, and had {before}")
        self._registers[voter] = register
        if register.accepted != ZERO:
            self.accepted(voter, register.accepted, register.tenure)

    def answered(self, voter: str, state: State | Register) -> None:
        """An operation heard this answer of a voter, whose ledger must hold as much."""
        held = self._registers.get(voter, _EMPTY)
        accepted = state.accepted
        if accepted.is_fast and accepted <= self._withdrawn.get(voter, ZERO):
            accepted = accepted._replace(kind=CLASSIC)  # the answer is older than the voter's new epoch
        if (
            state.promised > held.promised
            or accepted > held.accepted
            or state.confirmed_ballot > held.confirmed_ballot
        ):
            raise Violation(f"S1: {voter} answered more than its ledger holds: {state}, {held}")

    def accepted(self, voter: str, ballot: Ballot, tenure: Tenure) -> None:
        """Count a vote."""
        if not ballot.is_fast and self._values.setdefault(ballot, tenure) != tenure:
            raise Violation(f"S1: two values at classic ballot {ballot}: {self._values[ballot]} and {tenure}")
        vote = Chosen(ballot, tenure)
        votes = self._votes.get(vote)
        if votes is None:
            votes = self._votes[vote] = defaultdict(set)
            for chosen in self.chosen.items():
                _check_continued(Chosen(*chosen), vote)
        epoch = self._voter_lists.epoch_of(voter)
        votes[epoch].add(voter)
        if self.has_chosen(ballot, tenure):
            return
        if self._voter_lists.is_enough(votes[epoch], epoch, fast=ballot.is_fast):
            self._choose(vote)

    def _choose(self, vote: Chosen) -> None:
        if NO_CLAIM in (vote.tenure.claim, vote.tenure.claim_before):
            self._check_forgotten(vote)
        for chosen in self.chosen.items():
            if broken := conflict(Chosen(*chosen), vote):
                raise Violation(broken)
        check_parity(vote)
        self.chosen[vote.ballot] = vote.tenure
        for other in self._votes:
            _check_continued(vote, other)

    def _check_forgotten(self, vote: Chosen) -> None:
        """Raise Violation if a role is left behind, or filled as if it had been, that nobody has forgotten.

        A change may complete what somebody who forgot the role has begun.
        """
        ballot = max((it for it in self.chosen if it < vote.ballot), default=ZERO)
        newest = self.chosen.get(ballot, VACANT)
        begun = any(ballot < it.ballot < vote.ballot and it.tenure.is_forgotten for it in self._votes)
        if newest != vote.tenure and not newest.is_unused and not (newest.is_vacant and begun):
            raise Violation(f"S2: {newest!r} at {ballot} is left behind, by {vote.tenure!r} at {vote.ballot}")

    @property
    def voted(self) -> Iterable[Chosen]:
        return self._votes.keys()

    def has_chosen(self, ballot: Ballot, tenure: Tenure) -> bool:
        return self.chosen.get(ballot) == tenure


_EMPTY = Register()


def _check_continued(chosen: Chosen, vote: Chosen) -> None:
    """Raise Violation if a vote above a chosen ballot is for another tenure that does not come later.

    A proposer above that ballot met the chosen tenure in every quorum, so it proposes the same, or a later
    one.
    """
    later, tenure = vote.tenure, chosen.tenure
    if later.claim == NO_CLAIM:
        return  # a voter that missed a role may vote for the horizon; a quorum never does
    if is_use(tenure, later):
        return
    if chosen.ballot < vote.ballot and later != tenure and later.term <= tenure.term:
        what = "S2: the term falls:" if later.term < tenure.term else "S1:"
        raise Violation(
            f"{what} {tenure!r} is chosen at {chosen.ballot}, {later!r} accepted above it, at {vote.ballot}"
        )


def _digest_of(record: VoterList) -> bytes:
    return voter_list_codec.digest(voter_list_codec.encode_record(record))


def _follows(last: VoterList, record: VoterList) -> bool:
    if len(last.voter_sets) == 1:
        return len(record.voter_sets) == 2 and record.voter_sets[0] == last.voter_sets[0]
    return record.voter_sets == last.voter_sets[1:]
