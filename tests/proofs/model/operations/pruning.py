"""Votes and operations that can decide nothing any more are dropped from a state.

A vote is dropped once so many voters have promised a higher ballot that no quorum can be completed at its
own. An operation without a further ballot sends nothing more once fewer voters than a quorum have given it an
answer that it can use, or may still give one. How it may end was judged when those answers were there; what
its read may find is judged in later states too. Both rules know the shipped code, see `Assumptions`.
"""

from polity_cli.core.consensus.operation import OperationPhase
from tests.proofs.model.ids import Order
from tests.proofs.model.operations.cases import Case
from tests.proofs.model.operations.outcomes import Outcomes
from tests.proofs.model.operations.transitions import Assumptions
from tests.proofs.simulator.voter_lists import QUORUMS


class Pruning(Outcomes):
    def __init__(self, case: Case, order: Order, assume: Assumptions) -> None:
        super().__init__(case, order, assume)
        self._quorums = QUORUMS[case.n]
        self._castable: dict[int, tuple[int, int]] = {}
        self._hopeful: dict[tuple[int, int, int], bool] = {}
        self._trimmed: dict[tuple[int, int], int] = {}
        self._fast_votes = 0

    def _without_dead_votes(self, voters: list[int]) -> list[int]:
        known, castable = len(self._votes.items), self._castable
        q, f = self._quorums
        counts = [0] * (f + 1)
        """counts[k]: the votes that at least k voters have cast or may still cast."""
        cast = 0
        for voter in voters:
            it = castable.get(voter)
            if it is None or it[0] != known:
                it = self._may_cast(voter)
            bits = it[1]
            cast |= self.voters.items[voter].votes
            for k in range(f, 1, -1):
                counts[k] |= counts[k - 1] & bits
            counts[1] |= bits
        if not cast:
            return voters
        dead = cast & ~((counts[q] & ~self._fast_votes) | counts[f])
        return [self._trim(voter, dead) for voter in voters] if dead else voters

    def _may_cast(self, voter: int) -> tuple[int, int]:
        """How many votes were considered, and those that this voter has cast or may still cast."""
        it = self.voters.items[voter]
        bits, fast = it.votes, 0
        for i, vote in enumerate(self._votes.items):
            bits |= (it.register.promised <= vote.ballot) << i
            fast |= vote.ballot.is_fast << i
        self._fast_votes = fast
        known = self._castable[voter] = (len(self._votes.items), bits)
        return known

    def _trim(self, voter: int, dead: int) -> int:
        key = (voter, dead)
        known = self._trimmed.get(key)
        if known is None:
            it = self.voters.items[voter]
            known = self._trimmed[key] = self.voters(it._replace(votes=it.votes & ~dead))
        return known

    def _silence_hopeless(self, ops: int, voters: list[int]) -> tuple[int, list[int]]:
        """The state once operations that no quorum can answer any more are silent."""
        numbers = self.ops.items[ops]
        for op, progress in enumerate(numbers):
            if not self._is_asking(progress):
                continue
            hopeful = 0
            for voter in voters:
                is_hopeful = self._hopeful.get((op, progress, voter))
                if is_hopeful is None:
                    is_hopeful = self._may_answer(op, progress, voter)
                hopeful += is_hopeful
            if hopeful < self._quorums[0] and self._is_last(op, progress):
                silent = self._silence(op, progress)
                numbers = (*numbers[:op], silent, *numbers[op + 1 :])
                voters = self._ask(voters, op, silent)
                ops = self.ops(numbers)
        return ops, voters

    def _may_answer(self, op: int, progress: int, voter: int) -> bool:
        """True if the voter gave an answer that the operation can use, or may still give one."""
        it = self.voters.items[voter]
        c = self.progress.items[progress].proposer
        assert c is not None
        highest = it.register.accepted if c.phase is OperationPhase.STAND else it.register.promised
        known = bool(self.answers.items[it.answers[op]]) or highest <= c.ballot
        self._hopeful[op, progress, voter] = known
        return known
