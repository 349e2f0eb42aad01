"""What the operator does, and what comes of it."""

import json
import shlex
from typing import NamedTuple

from tests.real.hosts.outages.view import NODES, Internals, Line, Machine, serf_address

TIMEOUT_S = 40
"""For a command that should succeed, even on a loaded machine."""
SHORT_TIMEOUT_S = 3
"""For a command that is expected to wait in vain."""


class Action(NamedTuple):
    """A command on a node. Without `words`, the `verb` is something that `Stage` does to the machine."""

    verb: str
    node: str
    words: tuple[str, ...] = ()
    role: str = ""
    target: str = ""
    """The node, the unit or the setting that the command names, or the role that it renames.

    For a shutdown of the site, it lists the delay of each node in seconds.
    """

    @property
    def is_polity(self) -> bool:
        return self.words[:1] == ("polity",)

    @property
    def line(self) -> Line:
        return Line.of(self.words)

    @property
    def timeout_s(self) -> float:
        return SHORT_TIMEOUT_S if f"--timeout={SHORT_TIMEOUT_S}" in self.words else TIMEOUT_S

    def __str__(self) -> str:
        text = shlex.join(self.words) or f"{self.verb} {self.target}"
        return f"{self.node}: {text.strip()}"


def polity(verb: str, node: str, *words: str, role: str = "", target: str = "") -> Action:
    return Action(verb, node, ("polity", *verb.split(), *words), role, target)


def set_up_again(node: str, option: str, *words: str) -> Action:
    """Repeats the node's `init` or `join`, with one more option unless that is ""."""
    if option:
        words = option, *words
    if node == NODES[0]:
        return polity("init", node, *words, target=option)
    return polity("join", node, serf_address(NODES[0]), *words, target=option)


def shell(verb: str, node: str, script: str, *, role: str = "", target: str = "") -> Action:
    return Action(verb, node, ("sh", "-c", script), role, target)


class Step(NamedTuple):
    """One action, or two that start `delay_s` apart.

    With a `signal`, the one action gets it `delay_s` after it has begun its work, and is then repeated.
    """

    actions: tuple[Action, ...]
    signal: str = ""
    delay_s: float = 0

    @staticmethod
    def from_json(text: str) -> Step:
        fields, signal, delay_s = json.loads(text)
        actions = (Action(verb, node, tuple(words), *rest) for verb, node, words, *rest in fields)
        return Step(tuple(actions), signal, delay_s)

    def __str__(self) -> str:
        text = f"  AND after {self.delay_s} s  ".join(map(str, self.actions))
        return f"{text}  {self.signal} after {self.delay_s} s, and again" if self.signal else text


class Result(NamedTuple):
    """`machines` were seen right after the action's end."""

    action: Action
    exit_code: int
    output: str
    seconds: float
    machines: dict[str, Machine]
    is_repeated: bool = False
    at_start: Internals = Internals()
    at_exit: Internals = Internals()
