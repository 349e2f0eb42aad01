"""How operations may end: judged in each state, without steps of its own.

Ending changes no register, and all that an operation may still send then is an announcement. With
`assume.reads`, each tenure is announced at the very step that chooses it, earlier than any operation could
learn of it, and it is up to each voter to take the announcement. So others cannot tell whether an operation
has ended, has yielded and reads, or is dead: it sends nothing more. A state in which an operation waits for
votes or acceptances is therefore also the state in which it has ended in every way that it could, and all
these endings are judged there. What must be remembered of them is part of the operation's `Progress`:

    denied   it may have ended with a verdict by which its claim must never be chosen
    since    the newest ballot chosen when it last sent something: a read after that began no earlier

If the operation sends something more after all, it did not end that way, and both are set anew; the states in
which it stays silent are explored too. Of an operation that is `denied`, or whose claim is in no message,
further reads are not judged: their results are true of whatever is chosen, as the first read of each
operation shows, or else its claim is chosen after all.

A read that ends an operation finds something settled. `reads.py` shows for each case that this is always
something chosen, and no older than what was chosen when the read began. Here each read finds each of these,
and the shipped code says what the operation makes of it. The read that began first may find most, so no other
is tried. An operation that reads first and then prepares is one that has begun later, whose answers must be
true for a shorter time. One that reads first and then stands does so on a vacancy that is settled: here, on
any that is chosen.
"""

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.operation import OperationPhase, Outcome, Proposer, Purpose, Verdict
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.ids import Order
from tests.proofs.model.interning import Interner
from tests.proofs.model.operations import safety
from tests.proofs.model.operations.cases import Case, maker
from tests.proofs.model.operations.safety import History
from tests.proofs.model.operations.transitions import Action, Assumptions
from tests.proofs.model.operations.voters import Progress, Voters

OVER = Progress(begun=True)
DENIED = Progress(begun=True, denied=True)
MAY_TAKE_EFFECT = (
    *(Verdict.WON, Verdict.USED, Verdict.RECALLED, Verdict.TRANSFERRED, Verdict.FORGOTTEN),
    Verdict.UNKNOWN,
)

_NOTHING = -1
_ASKING = (OperationPhase.STAND, OperationPhase.PREPARE, OperationPhase.ACCEPT)


class Outcomes(Voters):
    def __init__(self, case: Case, order: Order, assume: Assumptions) -> None:
        super().__init__(case, order, assume)
        self.actions: Interner[Action] = Interner()
        self.choices: Interner[tuple[int, ...]] = Interner()
        """All actions that an operation can take in some situation."""
        self.outcomes: set[Outcome] = set()
        self._anonymous = False
        """Not even a trace needs to tell voters apart."""
        self._first: dict[tuple[int, int], set[int]] = {}
        self._first_after_read: dict[tuple[int, int], set[int]] = {}
        self._next: dict[tuple[int, ...], int] = {}
        self._noticed: dict[int, tuple[int, ...]] = {}
        self._asking: dict[int, bool] = {}
        self._silent: dict[tuple[int, int], int] = {}
        self._judged: dict[tuple[int, int, int, int], tuple[int, int]] = {}
        self._ends: dict[tuple[int, Proposer, object], list[Outcome]] = {}
        self._told: dict[tuple[int, int, int], int] = {}

    # What an operation can do.

    def _choices_of(self, op: int, progress: int, voters: tuple[int, ...] | list[int]) -> int:
        """The number of all actions that an active operation can take, given the answers that there are."""
        offers = self._offers
        answers = [offers.get((op, progress, v)) or self._offer(op, progress, v) for v in voters]
        if self._anonymous:
            answers.sort()
        key = (progress, op, *answers)
        known = self._next.get(key)
        if known is None:
            c = self.progress.items[progress].proposer
            assert c is not None
            actions = self.rules.reactions(op, c, tuple([self.answers.items[a] for a in answers]))
            known = self._next[key] = self.choices(tuple([self.actions(action) for action in actions]))
        return known

    def _is_noticed(self, action: int) -> bool:
        """True if the operation goes on with a message that may change voters."""
        c = self.actions.items[action].proposer
        return c is not None and c.phase is not OperationPhase.READ

    def _noticed_of(self, choices: int) -> tuple[int, ...]:
        known = self._noticed.get(choices)
        if known is None:
            known = tuple(action for action in self.choices.items[choices] if self._is_noticed(action))
            self._noticed[choices] = known
        return known

    def _begin(self, op: int, hint: int) -> set[int]:
        """The first actions of an operation whose local ledger is that of this voter, or none if negative."""
        key = (op, hint)
        if key not in self._first:
            actions = self.rules.begin(op, None if hint < 0 else self.voters.items[hint].register)
            self._first[key] = {self.actions(action) for action in actions}
        return self._first[key]

    def _begin_after_read(self, op: int, history: int) -> set[int]:
        """The first actions of an operation that has read, and found nothing or a vacancy that is chosen."""
        known = self._first_after_read.get((op, history))
        if known is None:
            found = self.rules.begin_after_read(op, None)
            if self.case.all_ops[op].purpose is Purpose.ELECT:
                for c in self.histories.items[history].chosen:
                    if c.tenure.is_vacant:
                        found += self.rules.begin_after_read(op, c)
            known = self._first_after_read[op, history] = {self.actions(action) for action in found}
        return known

    # How it may have ended.

    def _is_asking(self, progress: int) -> bool:
        known = self._asking.get(progress)
        if known is None:
            c = self.progress.items[progress].proposer
            known = self._asking[progress] = c is not None and c.phase in _ASKING
        return known

    def _is_last(self, op: int, progress: int) -> bool:
        """True if an asking operation has no further ballot."""
        c = self.progress.items[progress].proposer
        return c is not None and not self.rules.goes_on(op, c)

    def _has_claimed(self, op: int, c: Proposer) -> bool:
        """True if the operation's claim is in a message that it sent."""
        own = c.proposal is not None and c.proposal.claim == self.rules.claim_of(op)
        return own or c.stood is not None or c.pending is not None or c.attempts > 1

    def _active(self, op: int, c: Proposer, start: int, now: History) -> Progress:
        matters = self.assume.reads and self._has_claimed(op, c)
        return Progress(True, c, start, False, now.chosen[-1].ballot if matters else ZERO)

    def _silence(self, op: int, progress: int) -> int:
        """The progress of an operation that sends nothing more: how it may still end."""
        known = self._silent.get((op, progress))
        if known is None:
            it = self.progress.items[progress]
            assert it.proposer is not None
            silent = OVER
            if it.denied:
                silent = DENIED
            elif self._has_claimed(op, it.proposer):
                c = it.proposer
                silent = it._replace(
                    proposer=c if c.phase is OperationPhase.READ else self.rules.yielded(op, c)
                )
            known = self._silent[op, progress] = self.progress(silent)
        return known

    def _evaluate_ends(self, ops: int, history: int, voters: list[int]) -> tuple[int, int, list[int]]:
        """The state once it is judged how each operation may have ended."""
        numbers = self.ops.items[ops]
        for op, number in enumerate(numbers):
            choices = self._choices_of(op, number, voters) if self._is_asking(number) else _NOTHING
            key = (op, number, choices, history)
            known = self._judged.get(key)
            if known is None:
                known = self._judged[key] = self._evaluate(ops, *key)
            progress, history = known
            if progress != number:
                numbers = (*numbers[:op], progress, *numbers[op + 1 :])
                ops = self.ops(numbers)
                voters = self._ask(voters, op, progress)
        return ops, history, voters

    def _ask(self, voters: list[int], op: int, progress: int) -> list[int]:
        """The voters once an operation asks what it asks now."""
        asked = []
        for voter in voters:
            after = self._told.get((voter, op, progress))
            if after is None:
                after = self._after_question(voter, op, self.progress.items[progress])
                self._told[voter, op, progress] = after
            asked.append(after)
        return asked

    def _evaluate(self, ops: int, op: int, number: int, choices: int, history: int) -> tuple[int, int]:
        progress, now = self.progress.items[number], self.histories.items[history]
        if not progress.begun:
            self._evaluate_first_read(op, now)
            return number, history
        if progress.proposer is None:
            return number, history
        c = progress.proposer
        asking = c.phase in _ASKING
        actions = [self.actions.items[a] for a in self.choices.items[choices]] if asking else []
        outcomes = [action.outcome for action in actions if action.outcome is not None]
        has_result = c.phase is OperationPhase.ACCEPT and any(o.tenure == c.proposal for o in outcomes)
        reads = [a.proposer for a in actions if a.proposer and a.proposer.phase is OperationPhase.READ]
        denied, has_claimed = progress.denied, self._has_claimed(op, c) or not asking
        if has_claimed and not denied:
            for read in reads if asking else [c]:
                outcomes += self._ends_of_read(op, read, progress.since, now)
        for outcome in outcomes:
            now = self._end(now, ops, op, progress.start, outcome)
            denied |= outcome.verdict not in MAY_TAKE_EFFECT and has_claimed
        number = self.progress(progress._replace(denied=denied, since=ZERO if denied else progress.since))
        if (has_result and not self.rules.goes_on(op, c)) or (denied and not asking):
            number = self._silence(op, number)
        return number, self.histories(now)

    def _ends_of_read(self, op: int, read: Proposer, since: Ballot, now: History) -> list[Outcome]:
        """How this read may end, if it began when `since` was the newest ballot chosen."""
        found = []
        for settled in (None, *(c for c in now.chosen if c.ballot >= since)):
            known = self._ends.get((op, read, settled))
            if known is None:
                if settled is None:
                    actions = self.rules.reactions(op, read, ())
                else:
                    actions = self.rules.end_after_read(op, read, settled)
                known = [action.outcome for action in actions if action.outcome is not None]
                self._ends[op, read, settled] = known
            found += known
        return found

    def _evaluate_first_read(self, op: int, now: History) -> None:
        read = self.rules.first_read(op)
        for settled in now.chosen:
            for action in self.rules.end_after_read(op, read, settled):
                if action.outcome is not None:
                    safety.end(now, self.case.all_ops, op, settled.tenure.term, action.outcome)
                    self.outcomes.add(action.outcome)

    def _end(self, before: History, ops: int, op: int, start: int, outcome: Outcome) -> History:
        """The history after this outcome. Raises Violation if it is untrue, or shows that another one was."""
        self.outcomes.add(outcome)
        now = safety.end(before, self.case.all_ops, op, start, outcome)
        for tenure in now.implied - before.implied:
            by = maker(self.case.all_ops, tenure)
            if by is not None and self.progress.items[self.ops.items[ops][by]].denied:
                name = self.case.all_ops[by].name
                raise Violation(f"S3: {name} ended without effect, but {tenure} was recalled")
        return now
