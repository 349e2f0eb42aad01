"""Derives the marks by which the scripts select tests, from a test's place and its own marks."""

from collections.abc import Collection, Iterable
from pathlib import Path

from tests.proofs.simulation.quick import QUICK_SIMULATIONS

ROOT = Path(__file__).parents[2]
CI_TESTS = tuple(line for line in (ROOT / ".ci/tests").read_text().splitlines() if line.startswith("tests/"))
SIMULATIONS = ("tests/proofs/model", "tests/proofs/planted_bugs", "tests/proofs/simulation")
"""The quick tests leave these folders out, except for QUICK_SIMULATIONS."""
_QUICK_SIMULATIONS = [str(path.relative_to(ROOT)) for path in QUICK_SIMULATIONS]
_COMPUTING = (*SIMULATIONS, "tests/proofs/mirror", "tests/core/consensus", "tests/core/wire")
_WITH_AGENTS = ("tests/real/cluster", "tests/real/hosts", "tests/real/netns", "tests/real/samples")


def derived_marks(test: str, own: Collection[str]) -> set[str]:
    """Return the further marks of the test with this pytest node ID."""
    marks = set()
    if _is_among(test, _WITH_AGENTS):
        marks.add("serf")
    if _is_among(test, _COMPUTING):
        marks.add("computing")
    if "slow" in own or "alone" in own or "release" in own:
        marks.add("slow")
    elif not _is_among(test, SIMULATIONS) or _is_among(test, _QUICK_SIMULATIONS):
        marks.add("quick")
    if "quick" not in marks and "release" not in own and _is_among(test, CI_TESTS):
        marks.add("ci")
    return marks


def _is_among(test: str, entries: Iterable[str]) -> bool:
    """Return whether one of the entries is the test, or its function, file or folder."""
    return any(test.startswith(it) and test[len(it) : len(it) + 1] in ("", "[", ":", "/") for it in entries)
