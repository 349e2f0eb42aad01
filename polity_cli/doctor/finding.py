"""Defines `Finding`, the result of one check of `polity doctor`."""

from collections.abc import Iterable
from typing import NamedTuple

from polity_cli.consensus.rollback import rollback_advice

OK = "ok"
WARN = "warn"
FAIL = "FAIL"


class Finding(NamedTuple):
    """What a check found: `level` is ok, warn or FAIL; `advice` says what to do about a problem.

    The names of checks are part of the JSON that docs/reference/json.md promises.
    """

    check: str
    level: str
    text: str
    advice: str = ""


def rollback(check: str, nodes: Iterable[str]) -> Finding:
    """The finding that the ledgers of these nodes were rolled back."""
    text, _, advice = rollback_advice(nodes).partition(". ")
    return Finding(check, FAIL, text, advice)
