"""The way to a violation, as a conversation.

States do not say which voter is which. The trace follows them by their places in the first state, and calls
them by their nodes. Ballots are called by round, proposer and epoch: 2.B3. A message that a voter takes is
told just before a proposer hears what came of it.
"""

import re
from typing import TYPE_CHECKING

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.describe import describe as describe_message
from tests.proofs.model.reconfiguration.voters import FIRST_ID, Asked, Entry, Message, proposer_of
from tests.proofs.model.search import Path, State
from tests.proofs.simulation.checker import describe as describe_outcome

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.model.reconfiguration.space import Act, ReconfigurationSpace


def describe(space: ReconfigurationSpace, path: Path) -> tuple[str, ...]:
    """A line for each message taken and for each action."""
    names = [f"n{number}" for kind in space.proposers.numbers for number in kind]
    lines: list[str] = []
    for state, act in path:
        if act is None:
            break
        taken = [(position, after) for position, after, _ in act.heard]
        taken += [act.hint] if act.hint is not None else []
        for position, after in taken:
            lines += _messages_to(space, state, position, after, names[position])
        lines.append(_act(space, act, names))
        names = [names[position] for position in space.order_after(state, act)]
    return tuple(lines)


def _messages_to(
    space: ReconfigurationSpace, state: State, position: int, after: int, name: str
) -> list[str]:
    voters = space.voters
    lines = []
    for before, number in voters.path(state[3 + position], after, state[0], space.asked(state[1])):
        message = voters.messages.items[number]
        it = voters.voters.items[voters.take(before, number, False)]
        if isinstance(message, Entry):
            lines.append(f"{name} enters epoch {it.epoch}")
            continue
        said = message.question if isinstance(message, Asked) else message
        line = f"{name} <- {_sender(space, message)}: {describe_message(said)}"
        if not isinstance(said, m.ListBallots | m.ListRoles):
            holds = f"promised {it.role.promised}, accepted {it.role.tenure} at {it.role.accepted}"
            line += f"    in epoch {it.epoch}: {holds}"
        lines.append(line)
    return lines


def _sender(space: ReconfigurationSpace, message: Message) -> str:
    if not isinstance(message, Asked):
        return "news"
    name = space.case.proposers[proposer_of(message.question.attempt)].name
    return f"{name} {message.route.value}" if len(space.case.ways) > 1 else name


def _act(space: ReconfigurationSpace, act: Act, names: list[str]) -> str:
    words = []
    if act.hint is not None:
        words.append(f"by the ledger of {names[act.hint[0]]};")
    if act.heard:
        words.append(f"hears {', '.join(names[position] for position, _, _ in act.heard)};")
    if act.action.outcome is not None:
        words.append(describe_outcome(act.action.outcome).rsplit(", after", 1)[0])
    for message in (*act.action.news, *(it.question for it in act.action.progress.questions[:1])):
        if isinstance(message, Entry):
            words.append(f"epoch {message.record.epoch} is chosen;")
        else:
            words.append(describe_message(message))
    return f"{space.case.proposers[act.proposer].name}: {' '.join(words) or 'stops'}"


def rename(space: ReconfigurationSpace, text: str) -> str:
    """The text with ballots called by their proposers."""

    def name(found: re.Match[str]) -> str:
        proposer, epoch = int(found[1], 16) - FIRST_ID, found[2]
        return f".{space.case.proposers[proposer].name}{epoch}"

    text = re.sub(r"(\w)\1{100,}", r"\1...", text)  # the names of a crowd
    return re.sub(r"\.(d[0-9a-f])([0-9a-f])[0-9a-f]{3}\b", name, text)
