"""The thread that asks whether the role is still held."""

from __future__ import annotations

import os
from contextlib import nullcontext

from polity_cli.errors import NoQuorum
from polity_cli.run.confirmer import ANSWERED, Confirmer
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Bounds
from polity_cli.system.clock import boottime_s
from tests.run.jobs import held_role


def test_each_answer_or_error_wakes_the_runner_and_has_the_time_of_its_question(tmp_path, monkeypatch):
    held, error = held_role(tmp_path, bounds=Bounds(check_s=0.0, grace_s=3.0)), NoQuorum("nobody answers")
    confirmer, asked = Confirmer(held), []

    def confirm(_, session, *, timeout_s):
        asked.append((boottime_s(), timeout_s))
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
        assert timeout_s == 1.5, "the grace leaves room for a second question"
