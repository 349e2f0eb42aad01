"""The thread that asks whether the role is still held."""

from __future__ import annotations

import os
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.errors import NoQuorum, SerfUnreachable
from polity_cli.run import confirmer as confirmer_module
from polity_cli.run.confirmer import ANSWERED, Confirmer
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Bounds
from polity_cli.system.clock import boottime_s
from tests.run.jobs import held_role


@pytest.fixture(autouse=True)
def _no_gate(monkeypatch):
    monkeypatch.setattr(HeldRole, "admitted", lambda *_: nullcontext())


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

    def waits_for(seconds: float) -> bool:
        until_s = boottime_s() + seconds
        assert not confirmer._wait_until(until_s)
        return boottime_s() >= until_s

    assert waits_for(0.3)
    newest[0] = 8
    assert not waits_for(30)
    assert waits_for(0.3)


@pytest.mark.parametrize(("ago_s", "waits_s"), [(0.0, 5.0), (2.0, 3.0), (9.0, -4.0)])
def test_the_next_question_counts_from_the_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ago_s: float, waits_s: float
) -> None:
    """After a slow first answer, it comes at once: little of the grace is left."""
    held, until_s = held_role(tmp_path, ago_s=ago_s), list[float]()
    monkeypatch.setattr(Confirmer, "_wait_until", lambda _, next_s: until_s.append(next_s) or True)
    Confirmer(held).run()
    assert until_s == [pytest.approx(boottime_s() + waits_s, abs=1.0)]


class Played:
    """Runs a confirmer with a lease of 2 s on a clock of its own. Each query takes `takes_s`."""

    def __init__(self, tmp_path, monkeypatch):
        self.now_s, self.takes_s, self.errors = 0.0, 0.0, {}
        self.opened, self.asked, self.ledger_reads = [], [], []
        self._held = held_role(tmp_path, bounds=Bounds.of_lease(2))._replace(confirmed_s=0.0)
        monkeypatch.setattr(confirmer_module, "boottime_s", lambda: self.now_s)
        monkeypatch.setattr(HeldRole, "session", lambda *_: self._open())
        monkeypatch.setattr(HeldRole, "confirm", lambda _, session, deadline: self._confirm(deadline))
        monkeypatch.setattr(HeldRole, "newest_term_here", lambda _: self.ledger_reads.append(self.now_s) or 0)

    def run(self, for_s):
        def wait(timeout_s):
            self.now_s += timeout_s
            return self.now_s > for_s

        confirmer = Confirmer(self._held)
        confirmer._stopped = SimpleNamespace(wait=wait, is_set=bool)
        confirmer.run()
        return [answer for _, answer in confirmer.answers]

    def _open(self):
        self.opened.append(round(self.now_s, 1))
        return nullcontext()

    def _confirm(self, deadline):
        assert deadline.left_s() > self.takes_s
        self.asked.append(round(self.now_s, 1))
        self.now_s += self.takes_s
        if error := self.errors.get(len(self.asked)):
            raise error
        return self._held.tenure


@pytest.fixture
def played(tmp_path, monkeypatch):
    return Played(tmp_path, monkeypatch)


def test_frequent_renewals_share_a_session_and_open_no_ledger(played):
    assert len(played.run(6.1)) == 30
    assert (len(played.opened), played.ledger_reads) == (2, [])


def test_after_a_slow_answer_the_next_query_follows_at_once(played):
    played.takes_s = 0.6  # by Serf, with one lost message
    played.run(1.5)
    assert played.asked == [0.2, 0.8, 1.4]


def test_a_connection_that_broke_since_the_last_query_is_replaced_at_once_and_silently(played):
    played.errors = {2: SerfUnreachable("closed")}
    assert not any(isinstance(answer, Exception) for answer in played.run(0.7))
    assert (played.opened, played.asked) == ([0.2, 0.4], [0.2, 0.4, 0.4, 0.6])
