"""What reads may find: any mixture of answers, and what the shipped `tally.settled` makes of it.

A read hears answers of some voters, each as the voter was at some time after the read began. To explore each
such mixture step by step would multiply states more than anything else. With `assume.reads` it is proved in
two parts:

1. `check_reads` tries *all* combinations of what voters ever show in a case, whether or not one read can hear
   them together. The shipped `settled` must name nothing but (a) what a quorum of the answers shows accepted
   at one ballot, a fast quorum if that is fast, or what one of them shows confirmed; and it must do so (b)
   only if a quorum of the answers has accepted nothing above that ballot.
2. In every state explored, what is confirmed is chosen, as it is announced when it is chosen and not before;
   no voter's accepted ballot ever sinks; and of two chosen tenures, that at the higher ballot has no lower
   term.

So what a read finds settled is chosen by the time it is found: (a). It is at no lower ballot, so of no lower
term, than whatever was chosen before the read began: that had been accepted by a quorum, at its ballot or
above, which shares a voter with the quorum of (b), and that voter answered later. A read can find nothing
else, and `outcomes.py` lets every read find each of these.
"""

from collections.abc import Iterable
from itertools import combinations_with_replacement

from polity_cli.core.consensus import tally
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.tally import Chosen
from tests.proofs.model.operations.transitions import Transitions
from tests.proofs.simulator.voter_lists import POLITY


def check_reads(rules: Transitions, shown: Iterable[Register]) -> tuple[int, str]:
    """How many combinations of these registers were tried, and what is wrong with one of them, or ""."""
    voter_set = rules.voter_list.current
    registers = sorted(shown, key=repr)
    tried = 0
    for many in range(voter_set.q, voter_set.n + 1):
        for mixture in combinations_with_replacement(registers, many):
            tried += 1
            found = _settled(rules, mixture)
            if found is None:
                continue
            accepted = sum(Chosen(r.accepted, r.tenure) == found for r in mixture)
            is_shown = accepted >= (voter_set.f if found.ballot.is_fast else voter_set.q)
            is_confirmed = any(Chosen(r.confirmed_ballot, r.confirmed) == found for r in mixture)
            if not (is_shown or is_confirmed):
                return tried, f"{_describe(found, mixture)}: that need not be chosen"
            if sum(r.accepted <= found.ballot for r in mixture) < voter_set.q:
                return tried, f"{_describe(found, mixture)}: that may be outdated"
    return tried, ""


def _describe(found: Chosen, mixture: tuple[Register, ...]) -> str:
    shown = "; ".join(map(repr, mixture))
    return f"a read takes for settled {found.tenure} at {found.ballot}, shown {shown}"


def _settled(rules: Transitions, mixture: tuple[Register, ...]) -> Chosen | None:
    head = (POLITY, rules.voter_list.epoch)
    answers = {
        voter: State(b"read", voter, *head, *register)
        for voter, register in zip(rules.voters, mixture, strict=False)
    }
    return tally.settled(answers, rules.voter_list)
