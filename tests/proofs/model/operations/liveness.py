"""L1: an operation that is alone with a quorum of voters ends with an answer, whatever their ledgers hold.

From given ledgers, each quorum of voters answers one election and one query at a time, at once and to
everything; the other voters are dead, and waits end. The operation's ballots have the lowest ids there are,
and its local ledger is that of any live voter, or none. It must end within `MAX_ATTEMPTS`.
"""

from collections.abc import Callable, Iterator
from itertools import combinations, repeat

from polity_cli.core.consensus import proposer
from polity_cli.core.consensus.machine import Step
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.operation import OperationPhase, Order, Proposer, Purpose
from tests.proofs.model.ids import Randomness
from tests.proofs.model.operations.transitions import Transitions
from tests.proofs.simulator.voter_lists import ROLE

MAX_ATTEMPTS = 3
_MAX_IDS = 240


def lone_runs(
    rules: Transitions, ledgers: tuple[Register, ...], checked: set[tuple[object, ...]]
) -> Iterator[str]:
    """Run each operation with each quorum not yet `checked`. Gives what is wrong with the run, or ""."""
    for live in combinations(ledgers, rules.voter_list.current.q):
        if ("live", live) in checked:
            continue
        checked.add(("live", live))
        for purpose in (Purpose.ELECT, Purpose.QUERY):
            # To a query, a local ledger says no more than a read.
            hints = {None, *live} if purpose is Purpose.ELECT else {None}
            for hint in sorted(hints, key=repr):
                yield _run(rules, live, purpose, hint)


def _run(rules: Transitions, live: tuple[Register, ...], purpose: Purpose, hint: Register | None) -> str:
    registers = list(live)
    order = Order(purpose, ROLE, "n7", bytes((0xC0, 0x7F)) + bytes(6))
    drawn = iter(range(256))

    def rng() -> Randomness:
        return Randomness(repeat(bytes((0, 0x7F, next(drawn))) + bytes(5)))

    step = proposer.start(
        order, rules.voter_list, local=hint, alive=None, now_s=0.0, rng=rng(), pace=rules.paces[0]
    )
    while step.state.outcome is None and step.state.attempts <= MAX_ATTEMPTS:
        if next(drawn) > _MAX_IDS:
            break
        step = _next(rules, step, registers, rng)
    if step.state.outcome is not None:
        return ""
    ledgers = "; ".join(map(repr, live))
    return (
        f"a lone {purpose.value} with the local ledger {hint!r} gets no answer in {MAX_ATTEMPTS} attempts "
        f"from {ledgers}"
    )


def _next(
    rules: Transitions, step: Step[Proposer], registers: list[Register], rng: Callable[[], Randomness]
) -> Step[Proposer]:
    """What the operation does next: after an answer of one of these voters, or after its wait."""
    c = step.state
    if c.phase is not OperationPhase.YIELD:
        for i, register in enumerate(registers):
            registers[i], reply = rules.handle(register, c.message)
            if reply is not None:
                c = step.state
                after = proposer.on_state(c, reply._replace(voter=rules.voters[i]), 0.0, rng())
                if after.send or after.state.phase is not c.phase:
                    return after
                step = after
    return proposer.wake(step.state, 0.0, rng())
