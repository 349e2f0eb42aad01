"""A watchdog in a process of its own, with the test in the place of its runner."""

import os
import select
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running

TIMEOUT_S = 10.0

Start = Callable[..., "Runner"]


class Runner:
    """Talks to a watchdog as `polity run` does, and hands it a lock."""

    def __init__(
        self,
        folder: Path,
        argv: list[str],
        *,
        kill_grace_s: float = 5.0,
        user: Sequence[str] = (),
        linger_s: float = 0.0,
        group: int = 0,
    ) -> None:
        orders, self.orders = os.pipe()
        self.events, events = os.pipe()
        self.lock_path = folder / "lock"
        lock = os.open(self.lock_path, os.O_RDWR | os.O_CREAT)
        self.was_released = folder / "given-back"
        release = f"import os; os.close(os.open({str(self.was_released)!r}, os.O_CREAT))"
        self._heard = b""
        self.watchdog = subprocess.Popen(
            [
                *user,
                sys.executable,
                "-m",
                "tests.roles.run.process.watchdog_process",
                f"{orders},{events},{lock}",
                str(kill_grace_s),
                str(linger_s),
                release,
                *argv,
            ],
            pass_fds=(orders, events, lock),
            process_group=group,
            env=os.environ | {"SHARES_GROUP": "yes" if group else ""},
        )
        for fd in (orders, events, lock):
            os.close(fd)

    def order(self, line: str) -> None:
        os.write(self.orders, line.encode() + b"\n")

    def go(self, for_s: float = 60.0) -> int:
        """Start the command, and return its process ID."""
        self.order(f"until {boottime_s() + for_s}")
        self.order("go 7")
        return int(self.next("started"))

    def next(self, word: str) -> str:
        """The rest of the next event, which must begin with this word. Skips reports of what was left."""
        until = time.monotonic() + TIMEOUT_S
        while b"\n" not in self._heard:
            ready, _, _ = select.select([self.events], [], [], max(0.0, until - time.monotonic()))
            data = os.read(self.events, 4096) if ready else b""
            assert data, f"there is no {word!r}, only {self._heard!r}"
            self._heard += data
        line, _, self._heard = self._heard.partition(b"\n")
        said, _, rest = line.decode().partition(" ")
        if said == "exited" and word != "exited":
            self.order("synced")
            return self.next(word)
        if said == "left" and word != "left":
            return self.next(word)
        assert said == word, line
        return rest

    def ended(self, left: str = "") -> int:
        """The exit code, or minus the signal, after a report of what the command has `left`."""
        if left:
            assert self.next("left") == left
        return os.waitstatus_to_exitcode(int(self.next("ended")))

    def vanish(self) -> None:
        """Close the pipes, as if the runner were killed."""
        os.close(self.orders)
        os.close(self.events)
        self.orders = self.events = -1

    def close(self) -> None:
        for fd in (self.orders, self.events):
            with suppress(OSError):
                os.close(fd)
        self.watchdog.wait(TIMEOUT_S)


WITHOUT_TERMINAL = pytest.mark.parametrize("callers_group", ["no terminal"], indirect=True)
ON_TERMINAL = pytest.mark.parametrize("callers_group", ["terminal"], indirect=True)


@pytest.fixture(params=["no terminal", pytest.param("terminal", marks=pytest.mark.slow)])
def callers_group(request: pytest.FixtureRequest) -> Iterator[int]:
    """The group that the command shares with a caller, whom no signal may reach. 0 without a terminal."""
    if request.param == "no terminal":
        yield 0
        return
    with subprocess.Popen(
        ["env", "--default-signal", "cat"], stdin=subprocess.PIPE, process_group=0
    ) as caller:
        yield caller.pid
    assert caller.returncode == 0


@pytest.fixture
def start(tmp_path: Path, callers_group: int) -> Iterator[Start]:
    runners: list[Runner] = []

    def make(
        *argv: str, kill_grace_s: float = 5.0, user: Sequence[str] = (), linger_s: float = 0.0
    ) -> Runner:
        runners.append(
            Runner(
                tmp_path,
                list(argv),
                kill_grace_s=kill_grace_s,
                user=user,
                linger_s=linger_s,
                group=callers_group,
            )
        )
        return runners[-1]

    yield make
    for runner in runners:
        runner.close()


def shell(text: str) -> tuple[str, ...]:
    return ("/bin/sh", "-c", text)


def wait_until_gone(pid: int) -> None:
    wait_for(lambda: not is_running(pid), TIMEOUT_S, f"{pid} to end")


def written(path: Path) -> str:
    """Wait until a command has written a line to this file, and return it."""
    wait_for(lambda: path.exists() and path.read_text().endswith("\n"), TIMEOUT_S, f"{path} to be written")
    return path.read_text().strip()
