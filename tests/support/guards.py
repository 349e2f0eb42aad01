"""A guard with its own state file, and the processes that run under it."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.guard import guard, state_file
from tests.support.shapes import mismatches

POLITY = (sys.executable, "-m", "polity_cli", "guard")
TIMEOUT_S = 20.0


def environment(**more: str) -> dict[str, str]:
    return {k: v for k, v in os.environ.items() if not k.startswith("POLITY_")} | more


class Place:
    """A state file in its own folder, its guard, and the processes that a test has started."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.state = folder / "backup.term"
        self.log = folder / "log"
        self._started: list[subprocess.Popen[str]] = []

    def words(self, term: int | None, *command: str, options: tuple[str, ...] = ()) -> list[str]:
        term_option = [] if term is None else ["--term", str(term)]
        return [
            *POLITY,
            "--state",
            str(self.state),
            *term_option,
            *options,
            *(("--", *command) if command else ()),
        ]

    def run(
        self, term: int | None, *command: str, options: tuple[str, ...] = (), **env: str
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.words(term, *command, options=options),
            env=environment(**env),
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    def start(self, term: int, *command: str, options: tuple[str, ...] = ()) -> subprocess.Popen[str]:
        started = subprocess.Popen(
            self.words(term, *command, options=options),
            env=environment(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            process_group=0,  # in the foreground of the tests' terminal, SIGINT would change the exit status
        )
        self._started.append(started)
        return started

    def sleeper(self, term: int, then: str = "exec sleep 60", trap: str = ":") -> subprocess.Popen[str]:
        """Start a guarded shell, wait until it runs, and let it continue with `then`."""
        started = self.start(term, "sh", "-c", f"{trap}; echo up; {then}")
        assert started.stdout is not None
        assert started.stdout.readline() == "up\n"
        # The guard writes the process ID to FILE.running a moment after the start.
        wait_for(
            lambda: (found := guard.running(str(self.state))) is not None and found.process is not None,
            TIMEOUT_S,
            "the process ID in FILE.running",
        )
        return started

    def process(self) -> int:
        """The ID of the process that runs under the guard."""
        found = guard.running(str(self.state))
        assert found is not None
        assert found.process is not None
        return found.process

    def is_at_the_lock(self, started: subprocess.Popen[str]) -> bool:
        """Whether the guard has opened one of its lock files."""
        for file in Path(f"/proc/{started.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # it was closed just now
                if os.readlink(file).startswith(str(self.state)):
                    return True
        return False

    def seen(self) -> int:
        state = state_file.read(str(self.state))
        return 0 if state is None else state.term

    def close(self) -> None:
        found = guard.running(str(self.state))
        if found is not None and found.process is not None:
            kill(found.process)
        for started in self._started:
            started.kill()
            started.communicate(timeout=10)


def kill(process: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal.SIGKILL)


def ignore(_: str) -> None:
    pass


def json_of(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    answer = json.loads(done.stdout)
    assert mismatches(answer) == []
    assert answer.get("exit_code", 0) == done.returncode
    assert isinstance(answer, dict)
    return answer


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    place = Place(tmp_path)
    try:
        yield place
    finally:
        place.close()
