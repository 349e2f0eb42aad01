"""`python -m tests.proofs.simulation`, as a command: what it prints, and its exit code."""

import sys

import pytest

from tests.proofs.planted_bugs.registry import all_bugs
from tests.proofs.simulation import campaign
from tests.proofs.simulation.__main__ import main


def call(monkeypatch: pytest.MonkeyPatch, *arguments: str) -> int:
    monkeypatch.setattr(sys, "argv", ["simulation", *arguments])
    return main()


def test_the_simulation_prints_its_speed_and_a_summary(monkeypatch, capsys):
    assert call(monkeypatch, "--random", "60", "--jobs", "1", "--first-seed", "500") == 0
    out = capsys.readouterr().out
    assert out.startswith("60 schedules in ")
    assert "per second" in out
    for line in ("verdicts: ", "faults: ", "highest term of a schedule: ", "no promise was broken"):
        assert line in out


def test_the_simulation_stops_at_its_time_limit(monkeypatch, capsys):
    monkeypatch.setattr(campaign, "_BATCH", 5)
    assert call(monkeypatch, "--minutes", "0.001", "--jobs", "1") == 0
    assert "no promise was broken" in capsys.readouterr().out


def test_a_failure_is_printed_with_a_short_transcript_and_the_command_that_repeats_it(monkeypatch, capsys):
    all_bugs()["fast_quorum_is_the_classic_one"].plant(monkeypatch)
    assert call(monkeypatch, "--random", "400", "--jobs", "1") == 1
    many = capsys.readouterr().out
    (replay,) = [
        line for line in many.splitlines() if line.startswith("replay: python -m tests.proofs.simulation ")
    ]
    assert "shortened from" in many
    assert call(monkeypatch, *replay.split()[-2:]) == 1
    one = capsys.readouterr().out
    assert one.strip() in many
    assert call(monkeypatch, *replay.split()[-2:], "--full") == 1
    full = capsys.readouterr().out
    assert "shortened" not in full
    assert "calls chosen what is not" in full


def test_the_simulation_requires_a_seed(monkeypatch):
    with pytest.raises(SystemExit) as stopped:
        call(monkeypatch)
    assert stopped.value.code == 2
