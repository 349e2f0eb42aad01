"""Held roles and runners for tests, on a node whose agent does not answer."""

from collections.abc import Callable
from pathlib import Path
from signal import SIGTERM

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.runner import Runner
from polity_cli.roles.run.process.watchdog_link import WatchdogLink
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec, Slot
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import boottime_s

VOTER_LIST = first_record(b"polity-1", [Enrolled(b"voter--1", "n1")], QuorumRule(500_000, 1))
SETTINGS = Settings("127.0.0.1:1", None, "", "polity", None)


def held_role(
    folder: Path,
    *argv: str,
    slot: str = "",
    bounds: Bounds = Bounds(),  # noqa: B008
    ago_s: float = 0.0,
    stop_signal: int = SIGTERM,
    **spec: object,
) -> HeldRole:
    """The role `spec`, whose term was confirmed `ago_s` seconds ago."""
    lock = run_locks.lock_run(str(folder), "polity", "n1", "job", agent=str(folder))
    assert lock is not None
    command = CommandSpec(argv, ("--state-dir", str(folder)), stop_signal)
    return HeldRole(
        spec=RunSpec("job", command, bounds, Slot(slot) if slot else None, **spec),
        client=Client(SETTINGS._replace(state_dir=str(folder))),
        node="n1",
        tenure=Tenure(7, "n1", b"claim---", slot="2026-W9"),
        voter_list=VOTER_LIST,
        lock=lock,
        confirmed_s=boottime_s() - ago_s,
    )


def run(runner: Runner, cancelled_by: Callable[[], int] = lambda: 0) -> Ended:
    runner.start(cancelled_by)
    try:
        return runner.wait()
    finally:
        runner._watchdog.close()


def make_runner(folder: Path, *argv: str, **options: object) -> Runner:
    """A runner of a command under that role."""
    return Runner(held_role(folder, *argv, **options), WatchdogLink())
