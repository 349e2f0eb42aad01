"""The reasons that a run records when it releases its role."""

import signal

import pytest

from polity_cli.core.consensus.endings import Cause, Ending, ending_of
from polity_cli.core.consensus.tenure import usable_reason
from polity_cli.roles.run.reasons import lease_over
from polity_cli.roles.run.shutdown import with_stop_cause
from polity_cli.roles.run.slots.runs import slot_runs
from polity_cli.roles.run.slots.slot_user import noted
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot
from polity_cli.roles.run.work import Ended
from polity_cli.system import systemd
from tests.roles.run.slots.logs import log

LOST = "no quorum has confirmed it for 30 s"


@pytest.mark.parametrize(
    ("ended", "reason", "ending", "own_code", "fate"),
    [
        (Ended(0), "the command ended with 0", Ending(Cause.ENDED, 0), 0, ("ended", 0)),
        (Ended(124), "the command ended with 124", Ending(Cause.ENDED, 124), 124, ("ended", 124)),
        (
            Ended(124, timed_out_s=7200.0),
            "the command ended with 124: it ran for its --max-runtime of 7200 s",
            Ending(Cause.TIMED_OUT, 124),
            124,
            ("ended", 124),
        ),
        (
            Ended(143, stopped_by=signal.SIGTERM),
            "stopped by SIGTERM (exit code 143)",
            Ending(Cause.STOPPED, 143),
            None,
            ("cut_off", None),
        ),
        (
            Ended(0, stopped_by=signal.SIGINT),
            "stopped by SIGINT (exit code 0)",
            Ending(Cause.STOPPED, 0),
            None,
            ("ended", 0),
        ),
        (Ended(0, unhealthy="full"), "unhealthy: full", Ending(Cause.UNHEALTHY), None, ("cut_off", None)),
        (Ended(0, LOST, stopped_by=signal.SIGTERM), LOST, Ending(Cause.UNCONFIRMED), None, ("cut_off", None)),
        (Ended(127, unstarted="none"), "nothing was started", Ending(Cause.NOT_STARTED), None, None),
    ],
)
def test_a_release_reason_is_parsed_back_correctly(ended, reason, ending, own_code, fate) -> None:
    """The texts are pinned, because ledgers keep them."""
    assert (ended.reason, ending_of(reason), ended.own_code) == (reason, ending, own_code)
    assert [(run.fate.value, run.exit_code) for run in slot_runs(log(("7", reason)))] == [fate] * bool(fate)


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("polity run was killed", Cause.KILLED),
        ("left held by an earlier run", Cause.KILLED),
        ("the lease of n1 was over [cron @daily; command 00ff]", Cause.LEASE_OVER),
        (usable_reason(lease_over("n" * 128)), Cause.LEASE_OVER),
        (
            noted(RunSpec("job", CommandSpec(("true",)), slot=Slot("7")), lease_over("n" * 128)),
            Cause.LEASE_OVER,
        ),
        ("the lease of the rack ends", Cause.OTHER),
        ("unhealthy: the command ended with 0", Cause.UNHEALTHY),
        ("the command ended with luck", Cause.OTHER),
        ("", Cause.OTHER),
    ],
)
def test_other_reasons_have_no_exit_code(reason: str, cause: Cause) -> None:
    assert ending_of(reason) == Ending(cause)


@pytest.mark.parametrize(("job", "word"), [("", "SIGTERM"), ("71", "SIGTERM_at_shutdown")])
def test_a_shutdown_is_recorded_and_still_counts_as_an_interrupted_job(
    monkeypatch, job: str, word: str
) -> None:
    monkeypatch.setattr(systemd, "is_running", lambda: True)
    monkeypatch.setattr(systemd, "run", lambda *_, **__: f"Id=shutdown.target\nJob={job}\n")
    reason = with_stop_cause(Ended(143, stopped_by=signal.SIGTERM)).reason
    assert reason == f"stopped by {word} (exit code 143)"
    assert ending_of(reason) == Ending(Cause.STOPPED, 143)
