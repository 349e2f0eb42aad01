"""The way to a violation, as a conversation.

States do not say which voter is which. The trace follows them, and calls them n0, n1, ... by their places in
the first state. Ballots are called by round and operation: 2.E0, and 2.E0b for its second one.
"""

import re
from typing import TYPE_CHECKING

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import tally
from polity_cli.core.consensus.describe import describe as describe_message
from tests.proofs.model.ids import operation_of
from tests.proofs.model.operations.transitions import Act, Receive
from tests.proofs.model.search import Path
from tests.proofs.simulation.checker import describe as describe_outcome

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.model.operations.space import OperationSpace


def describe(space: OperationSpace, path: Path) -> tuple[str, ...]:
    """A line for each step."""
    lines = []
    names = [f"n{i}" for i in range(space.case.n)]
    for i, (state, step) in enumerate(path):
        if step is None:
            break
        if isinstance(step, Receive):
            lines.append(_receive(space, step, names[state[3:].index(step.voter)]))
        else:
            lines.append(_act(space, step, names))
        if i + 1 < len(path):
            names = [names[position] for position in space.order_after(state, step, path[i + 1][0])]
    return tuple(lines)


def _receive(space: OperationSpace, step: Receive, voter: str) -> str:
    message = space.messages.items[step.message]
    register = space.voters.items[step.voter].register
    after, reply = space.rules.answer(register, message, step.route)
    said = describe_message(reply) if reply is not None else f"takes {after.tenure} at {after.accepted}"
    if isinstance(message, m.Announce):
        return f"{voter} <- news: {describe_message(message)}    {said}"
    word = "" if reply is None else tally.vote_of(message, reply)
    by = space.case.all_ops[operation_of(message.attempt) or 0].name
    by += f" {step.route.value}" if len(space.case.ways) > 1 else ""
    return f"{voter} <- {by}: {describe_message(message)}    {word + ': ' if word else ''}{said}"


def _act(space: OperationSpace, step: Act, names: list[str]) -> str:
    action = space.actions.items[step.action]
    parts = [f"{space.case.all_ops[step.op].name}:"]
    if action.heard:
        heard = ", ".join(f"{names[i]} ({describe_message(answer)})" for i, answer in action.heard)
        parts.append(f"hears {heard};")
    parts += [action.cause + ";"] if action.cause else []
    if action.outcome is not None:
        parts.append(describe_outcome(action.outcome).rsplit(", after", 1)[0])
    elif action.sent is not None:
        parts.append(describe_message(action.sent))
    return " ".join(parts)


def rename(space: OperationSpace, text: str) -> str:
    """The text with ballots called by their operations."""

    def name(found: re.Match[str]) -> str:
        _, op, attempt = bytes.fromhex(found[1])
        if op >= len(space.case.all_ops):
            return found[0]
        return f".{space.case.all_ops[op].name}{'abcdefgh'[attempt] if attempt else ''}"

    return re.sub(r"\.([0-9a-f]{6})\b", name, text)
