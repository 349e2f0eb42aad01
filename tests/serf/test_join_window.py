"""A tag change waits until Serf has reported the node's join, and no longer."""

from math import inf
from types import SimpleNamespace

import pytest

from polity_cli.serf.join_window import wait_for_join_window, window_end_s
from polity_cli.serf.member_log import MemberChange
from tests.proofs.simulator.source import replace_source


@pytest.mark.parametrize(
    ("joins", "updates", "end_s"),
    [([], [10], -inf), ([10], [], 12), ([10], [11], 13), ([10], [11, 12, 13], 14)],
)
def test_later_changes_extend_the_window_up_to_a_limit(joins, updates, end_s):
    assert window_end_s([MemberChange("n1", at_s in joins, at_s) for at_s in joins + updates]) == end_s


@pytest.mark.parametrize(
    ("joined", "second", "is_urgent", "waits"),
    [
        (["n1"], 30, True, True),
        (["n2", "web 3"], 30, True, True),
        (["n2"], 30, False, True),
        (["n2"], 30, True, False),
        (["n1", "n2", "web 3"], 26, False, False),
    ],
    ids=["boot", "late join", "another node joins", "restart as another node joins", "joined earlier"],
)
def test_a_tag_change_waits_for_the_join_window_only_when_needed(
    monkeypatch, joined, second, is_urgent, waits
):
    lines = [f"2027/01/01 12:00:{second} [INFO] serf: EventMemberJoin: {node} 127.0.0.1" for node in joined]
    forged = "[INFO] serf: EventMemberJoin: n1 127.0.0.1"
    lines.append(f"2027/01/01 12:00:30 [INFO] agent: Received event: user-event: {forged}")
    lines.append("2027/01/01 12:00:30 [INFO] agent.ipc: Accepted client: 127.0.0.1:4000")
    clock = SimpleNamespace(now_s=0.0)

    def sleep(seconds):
        clock.now_s += seconds

    replace_source(monkeypatch, monotonic=lambda: clock.now_s, time=lambda: 0.5, sleep=sleep)
    serf = SimpleNamespace(
        recent_log=lambda pause_s: lines,
        members=lambda: [SimpleNamespace(name=name, status="alive") for name in ("n1", "n2", "web 3")],
    )
    wait_for_join_window(serf, "n1", is_urgent=is_urgent)
    assert round(clock.now_s) == (2 if waits else 0)
