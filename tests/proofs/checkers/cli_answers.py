"""Turns the JSON and the exit code of a `polity` command into an operation for the judge.

A command names no claims, and one that was killed has answered nothing. An answer that contradicts itself,
such as by its exit code, is refused here.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from polity_cli.core.consensus.operation import Purpose, Verdict
from tests.proofs.checkers.operation import Operation, Violation
from tests.support.shapes import mismatches

_CODES = {
    "won": 0,
    "held": 0,
    "recalled": 0,
    "transferred": 0,
    "lost": 3,
    "guard": 3,
    "vacant": 4,
    "no_quorum": 5,
    "unknown": 6,
}
_SERF = 7
_INTERRUPTED = (130, 143)


def operation(
    name: str,
    node: str,
    args: Sequence[str],
    started: float,
    ended: float,
    code: int,
    data: Mapping[str, Any],
) -> Operation:
    """The operation that `polity ARGS --json` was on a node. `code` is negative if a signal ended the
    command.

    Raises Violation if the answer contradicts itself, and for exit codes that are no answer: 1 (a bug) and 2
    (wrong usage).
    """
    command, role, *flags = args
    holder, term = _flag(flags, "--holder"), _flag(flags, "--term")
    result = Operation(
        name,
        role,
        Purpose(command),
        node,
        started,
        ended,
        Verdict.UNKNOWN,
        guard_holder=holder,
        guard_term=None if term is None else int(term),
        to=_flag(flags, "--to"),
    )
    if code < 0 or (code in _INTERRUPTED and not data):
        return result
    if wrong := mismatches(data):
        raise Violation(f"not the promised JSON ({'; '.join(wrong)}): {result}, exit code {code}, {data}")
    outcome = data["outcome"]
    if code in (1, 2):
        raise Violation(f"no answer at all: {result}, exit code {code}, {data}")
    if outcome == "error":
        # Without a Serf agent nothing was sent. Other errors say only in their text what may have happened.
        return result._replace(verdict=Verdict.NO_QUORUM) if code == _SERF else result
    answer = f"{result} answered {data}, exit code {code}"
    if outcome == "held" and command == "who":
        outcome = "answer"
    if code not in (_CODES.get(outcome, 0), *_INTERRUPTED):
        raise Violation(f"an exit code that does not fit the outcome: {answer}")
    if data.get("may_take_effect") is not (outcome == "unknown"):
        raise Violation(f"may_take_effect contradicts the outcome: {answer}")
    verdict = Verdict.ANSWER if command == "who" and outcome in ("answer", "vacant") else Verdict(outcome)
    result = result._replace(verdict=verdict, term=data["term"])
    if verdict is Verdict.TRANSFERRED:
        return result._replace(holder=data["holder"], previous_holder=data["previous_holder"])
    if command != "recall":
        return result._replace(holder=data["holder"])
    if verdict is Verdict.GUARD:
        return result._replace(holder=data["previous_holder"])
    return result._replace(previous_holder=data["previous_holder"])


def _flag(flags: Sequence[str], name: str) -> str | None:
    return flags[flags.index(name) + 1] if name in flags else None
