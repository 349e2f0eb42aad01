"""Starts `polity run` on nodes, with commands that show whether they are alive."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path

from polity_cli.devcluster import DevNode, wait_for
from polity_cli.roles.run.slots.cron import cron_zone
from polity_cli.system.processes import is_running
from tests.support.forked_commands import run_on

TIGHT = ("--check", "0.5", "--grace", "3", "--kill-grace", "1")


@contextmanager
def running(node: DevNode, *args: str, user: Sequence[str] = ()) -> Iterator[subprocess.Popen[str]]:
    """Runs `polity run ARGS` on a node, and kills it at the end of the block."""
    process = subprocess.Popen(
        [*user, sys.executable, "-m", "polity_cli", "run", *args],
        env=node.env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,  # without the terminal on which the tests may run
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate(timeout=20)  # processes that it left may keep its streams open


def end(process: subprocess.Popen[str], timeout_s: float = 40) -> tuple[int, str, str]:
    out, err = process.communicate(timeout=timeout_s)
    return process.returncode, out, err


def clock(path: Path) -> tuple[str, ...]:
    """A command that ignores TERM, writes its process id and then shows continuously that it is alive."""
    return (
        "/bin/sh",
        "-c",
        f"trap '' TERM; touch {path}.alive; echo $$ >{path}; "
        f"while :; do touch {path}.alive; sleep 0.05; done",
    )


def pid_in(path: Path) -> int:
    wait_for(lambda: path.exists() and path.read_text().endswith("\n"), 20, "the command to start")
    return int(path.read_text())


def last_alive(path: Path) -> float:
    """Waits for the end of the command; returns the time of its last sign of life."""
    pid = int(path.read_text())
    wait_for(lambda: not is_running(pid), 30, "the command to end")
    return Path(f"{path}.alive").stat().st_mtime


def starts(path: Path) -> tuple[str, ...]:
    """A command that writes its term and when it started, in seconds since 1970."""
    return "/bin/sh", "-c", f'echo "$POLITY_TERM $(date +%s.%N)" >{path}'


def start_in(path: Path) -> tuple[int, float]:
    term, at = path.read_text().split()
    return int(term), float(at)


def start_of_successor(node: DevNode, role: str, path: Path) -> float:
    """Recalls the role and runs a command for it as early as the voters allow. Returns when it started."""
    for words in (("recall", role), ("run", role, "--wait", *TIGHT, "--", *starts(path))):
        done = run_on(node, *words)
        assert done.returncode == 0, done.stderr
    return start_in(path)[1]


def minutes_ago(count):
    """The options of a run whose time came so many minutes ago."""
    at = datetime.now(cron_zone()) - timedelta(minutes=count)
    return "--slot", f"{at.minute} {at.hour} * * *"
