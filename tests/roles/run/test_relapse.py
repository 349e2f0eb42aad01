"""How long a waiter leaves the role of an unhealthy service vacant."""

import pytest

from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.roles.run.reasons import stopped, unhealthy
from polity_cli.roles.run.waiting.relapse import pause_s

SICK = unhealthy("the check ended with 1")


def log(nodes: str, *, last: str = SICK, run_s: int = 2) -> list[HistoryEntry]:
    """A run on each of these nodes. The last one ends at the time 0."""
    entries: list[HistoryEntry] = []
    for left, node in zip(range(len(nodes), 0, -1), nodes, strict=True):
        for holder, at, reason in ((node, -left, ""), (None, 1 - left, SICK if left > 1 else last)):
            entries.append(
                HistoryEntry(len(entries) + 1, holder, b"claim---", b"", "", at * run_s, True, reason)
            )
    return entries[::-1]


@pytest.mark.parametrize(
    ("entries", "now", "expected_s"),
    [
        pytest.param(log("a"), 0, 0, id="one failure"),
        pytest.param(log("bcb"), 0, 0, id="this node has not tried"),
        pytest.param(log("ab"), 0, 3, id="two failures"),
        pytest.param(log("abc"), 1, 7, id="three failures, a second later"),
        pytest.param(log("abc" * 4), 0, 58, id="many failures"),
        pytest.param(log("bcdefg"), 0, 58, id="many other nodes"),
        pytest.param(log("abc", last=stopped(15, 0)), 0, 0, id="the last run was stopped"),
        pytest.param(log("abcabc", run_s=60), 0, 0, id="each run works for a while"),
        pytest.param(log("ab"), -9999, 5, id="this clock is behind"),
    ],
)
def test_the_backoff_depends_on_the_recent_failures_in_the_log(
    entries: list[HistoryEntry], now: float, expected_s: float
) -> None:
    assert pause_s(entries, "a", now) == expected_s


def test_the_failures_of_last_week_do_not_count() -> None:
    entries = log("abcabcab")
    entries[4:] = [entry._replace(at=entry.at - 7 * 86_400) for entry in entries[4:]]
    assert pause_s(entries, "a", 0) == 3
