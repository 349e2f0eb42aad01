"""Defines `Finding`, the result of one check of `polity doctor`."""

from collections.abc import Iterable
from typing import NamedTuple

from polity_cli.core.consensus.rollback import rollback_problem

OK = "ok"
WARN = "warn"
FAIL = "FAIL"


class Finding(NamedTuple):
    """The result of a check. `level` is ok, warn or FAIL, and `advice` explains how to fix a problem.

    The names of the checks must not change, because they are part of the JSON in docs/reference/json.md.
    That has every finding, whereas the text omits those that do not apply to this node.
    """

    check: str
    level: str
    text: str
    advice: str = ""
    applies: bool = True

    def data(self) -> dict[str, str]:
        """Return a dictionary in the format of `polity doctor --json`."""
        return {"check": self.check, "level": self.level, "text": self.text, "advice": self.advice}


def rollback(check: str, nodes: Iterable[str]) -> Finding:
    """Return the finding that the ledgers of these nodes were rolled back."""
    text, advice = rollback_problem(nodes)
    return Finding(check, FAIL, text, advice)
