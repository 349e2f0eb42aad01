"""The thread that asks whether the role is still held."""

from __future__ import annotations

import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from polity_cli.errors import NoQuorum
from polity_cli.run import confirmer as confirmer_module
from polity_cli.run.confirmer import ANSWERED, Confirmer
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Bounds
from polity_cli.system.clock import boottime_s
from tests.run.jobs import held_role


def test_each_answer_or_error_wakes_the_runner_and_has_the_time_of_its_question(tmp_path, monkeypatch):
    held, error = held_role(tmp_path, bounds=Bounds(check_s=0.0, grace_s=3.0)), NoQuorum("nobody answers")
    confirmer, asked = Confirmer(held), []

    def confirm(_, session, deadline):
        asked.append((boottime_s(), deadline.left_s()))
        if len(asked) == 1:
            raise error
        confirmer.stop()
        return held.tenure

    monkeypatch.setattr(HeldRole, "session", lambda *_: nullcontext())
    monkeypatch.setattr(HeldRole, "confirm", confirm)
    woken, confirmer.wake = os.pipe()
    confirmer.run()
    os.close(confirmer.wake)
    with open(woken, "rb") as pipe:
        assert pipe.read() == 2 * ANSWERED
    assert [answer for _, answer in confirmer.answers] == [error, held.tenure]
    for (dated_s, _), (began_s, timeout_s) in zip(confirmer.answers, asked, strict=True):
        assert dated_s <= began_s
        assert 1.0 < timeout_s <= 1.5, "the grace leaves room for a second question"


def test_a_newer_term_causes_one_question(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(confirmer_module, "_READ_LEDGER_S", 0.01)
    newest = [7]
    monkeypatch.setattr(HeldRole, "newest_term_here", lambda _: newest[0])
    confirmer = Confirmer(held_role(tmp_path))

    def waited_s() -> float:
        began_s = boottime_s()
        assert not confirmer._wait_until(began_s + 0.3)
        return boottime_s() - began_s

    assert waited_s() >= 0.3
    newest[0] = 8
    assert waited_s() < 0.3
    assert waited_s() >= 0.3


@pytest.mark.parametrize(("ago_s", "waits_s"), [(0.0, 5.0), (2.0, 3.0), (9.0, -4.0)])
def test_the_next_question_counts_from_the_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ago_s: float, waits_s: float
) -> None:
    """After a slow first answer, it comes at once: little of the grace is left."""
    held, until_s = held_role(tmp_path, ago_s=ago_s), list[float]()
    monkeypatch.setattr(Confirmer, "_wait_until", lambda _, next_s: until_s.append(next_s) or True)
    Confirmer(held).run()
    assert until_s == [pytest.approx(boottime_s() + waits_s, abs=1.0)]
