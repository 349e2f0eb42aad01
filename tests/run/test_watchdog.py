"""The watchdog: it ends the command in time, even if processes are killed, stopped or asleep."""

from __future__ import annotations

import fcntl
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.run import watchdog
from polity_cli.run.watchdog import _wait_for
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running, state_of
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY

TIMEOUT_S = 10.0
_PR_SET_DUMPABLE = 4
_EXIT = {"x86_64": 60}.get(os.uname().machine, 93)
"""The number of the system call _exit(2), which ends a single thread."""

Start = Callable[..., "Runner"]


class Runner:
    """Talks to a watchdog as `polity run` does, and hands it a lock."""

    def __init__(
        self, folder: Path, argv: list[str], *, kill_grace_s: float = 5.0, user: Sequence[str] = ()
    ) -> None:
        orders, self.orders = os.pipe()
        self.events, events = os.pipe()
        self.lock_path = folder / "lock"
        lock = os.open(self.lock_path, os.O_RDWR | os.O_CREAT)
        self.given_back = folder / "given-back"
        give_back = f"import os; os.close(os.open({str(self.given_back)!r}, os.O_CREAT))"
        self._heard = b""
        self.watchdog = subprocess.Popen(
            [
                *user,
                sys.executable,
                "-m",
                "tests.run.watchdog_process",
                f"{orders},{events},{lock}",
                str(kill_grace_s),
                give_back,
                *argv,
            ],
            pass_fds=(orders, events, lock),
            process_group=0,
        )
        for fd in (orders, events, lock):
            os.close(fd)

    def order(self, line: str) -> None:
        os.write(self.orders, line.encode() + b"\n")

    def go(self, for_s: float = 60.0) -> int:
        """Start the command, and return its process ID."""
        self.order(f"until {boottime_s() + for_s}")
        self.order("go")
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


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    runners: list[Runner] = []

    def make(*argv: str, kill_grace_s: float = 5.0, user: Sequence[str] = ()) -> Runner:
        runners.append(Runner(tmp_path, list(argv), kill_grace_s=kill_grace_s, user=user))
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


@pytest.mark.parametrize(("text", "code"), [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", -9)])
def test_the_exit_status_is_reported(start: Start, text: str, code: int) -> None:
    runner = start(*shell(text))
    runner.go()
    assert runner.ended() == code
    runner.order("done")
    runner.watchdog.wait(TIMEOUT_S)
    assert not runner.given_back.exists(), "before `done` the runner has given it back"


@pytest.mark.parametrize(("program", "number"), [("/none/such", 2), ("/etc/passwd", 13)])
def test_a_failed_start_is_reported(start: Start, program: str, number: int) -> None:
    runner = start(program)
    runner.order(f"until {boottime_s() + 60}")
    runner.order("go")
    assert int(runner.next("failed")) == number
    runner.order("done")


def test_nothing_starts_without_an_order(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"touch {tmp_path}/started"))
    runner.order(f"until {boottime_s() + 60}")
    runner.order("done")
    runner.watchdog.wait(TIMEOUT_S)
    assert not (tmp_path / "started").exists()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT])
@pytest.mark.parametrize("is_first", [True, False])
def test_a_signal_before_the_start_cancels_it(
    start: Start, tmp_path: Path, number: signal.Signals, is_first: bool
) -> None:
    """The orders may wait in the pipe until the watchdog reads them."""
    runner = start("touch", str(tmp_path / "started"))
    orders = [f"signal {number.value}", "go"]
    for line in (f"until {boottime_s() + 60}", *(orders if is_first else reversed(orders))):
        runner.order(line)
    assert runner.next("cancelled") == str(number.value)
    runner.order("done")
    assert runner.watchdog.wait(TIMEOUT_S) == 0
    assert not (tmp_path / "started").exists()


def test_the_command_is_ended_at_the_latest_deadline(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go(for_s=1.0)
    until_s = boottime_s() + 2.0
    runner.order(f"until {until_s}")
    assert runner.next("stopping") == ""
    assert until_s <= boottime_s() < until_s + 1.0
    assert runner.ended() == -signal.SIGTERM
    assert not is_running(pid)


def test_a_command_that_ignores_term_is_killed_with_all_it_started(start: Start, tmp_path: Path) -> None:
    text = f"trap '' TERM; (trap '' TERM; sleep 60) & echo $! >{tmp_path}/child; wait; sleep 60"
    runner = start(*shell(text), kill_grace_s=0.5)
    runner.go()
    child = int(written(tmp_path / "child"))
    began_s = boottime_s()
    runner.order("stop")
    assert runner.ended() == -signal.SIGKILL
    assert 0.5 <= boottime_s() - began_s < 3.0
    wait_until_gone(child)


def test_after_a_sleep_past_deadline_and_grace_the_watchdog_kills_at_once(
    start: Start, tmp_path: Path
) -> None:
    """When a suspended machine wakes up, the command gets no time to do any harm."""
    text = f"trap 'echo heard >{tmp_path}/heard' TERM; echo up >{tmp_path}/up; while :; do sleep 0.02; done"
    runner = start(*shell(text), kill_grace_s=2.0)
    pid = runner.go()
    written(tmp_path / "up")
    until_s = boottime_s() + 0.3
    for process in (runner.watchdog.pid, pid):
        os.kill(process, signal.SIGSTOP)
    runner.order(f"until {until_s}")
    wait_for(lambda: boottime_s() >= until_s + 2.0, TIMEOUT_S, "two seconds after the deadline")
    runner.watchdog.send_signal(signal.SIGCONT)
    woken_s = boottime_s()
    assert runner.next("stopping") == ""
    assert runner.ended() == -signal.SIGKILL
    assert boottime_s() - woken_s < 1.5, "no grace is left"
    assert not (tmp_path / "heard").exists(), "a stopped command is not continued to handle TERM"


def test_after_a_sleep_into_the_grace_the_command_has_the_rest_of_it(start: Start, tmp_path: Path) -> None:
    runner = start(
        *shell(f"trap '' TERM; echo up >{tmp_path}/up; while :; do sleep 0.02; done"), kill_grace_s=3.0
    )
    runner.go()
    written(tmp_path / "up")
    until_s = boottime_s() + 0.3
    runner.order(f"until {until_s}")
    runner.watchdog.send_signal(signal.SIGSTOP)
    wait_for(lambda: boottime_s() >= until_s + 2.0, TIMEOUT_S, "two seconds after the deadline")
    runner.watchdog.send_signal(signal.SIGCONT)
    assert runner.next("stopping") == ""
    assert runner.ended() == -signal.SIGKILL
    assert until_s + 3.0 - 0.1 <= boottime_s() < until_s + 3.0 + 1.5


def test_background_processes_end_with_the_command(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"sleep 60 & echo $! >{tmp_path}/child"))
    runner.go()
    child = int(written(tmp_path / "child"))
    assert runner.ended(left=f"sleep (process {child})") == 0
    wait_until_gone(child)


@pytest.mark.parametrize("order", ["stop", f"signal {signal.SIGTERM.value}"])
def test_the_whole_group_has_the_grace(start: Start, tmp_path: Path, order: str) -> None:
    """The shell dies of TERM at once. Its child cleans up for a second, and must not get a second TERM."""
    program = (
        "import signal, sys; term = [signal.SIGTERM]; signal.pthread_sigmask(signal.SIG_BLOCK, term); "
        "open(sys.argv[1], 'w').write('up\\n'); signal.sigwait(term); again = signal.sigtimedwait(term, 1); "
        "open(sys.argv[2], 'w').write('two\\n' if again else 'one\\n')"
    )
    up, tidy = tmp_path / "up", tmp_path / "tidy"
    runner = start(*shell('"$@"; echo next'), "sh", sys.executable, "-c", program, str(up), str(tidy))
    runner.go()
    written(up)
    runner.order(order)
    assert runner.ended() == -signal.SIGTERM
    assert written(tidy) == "one"


def test_a_process_that_ignores_int_gets_term(start: Start, tmp_path: Path) -> None:
    """A shell has its background processes ignore Ctrl-C."""
    told = tmp_path / "told"
    worker = f"trap 'echo yes >{told}; exit' TERM; echo up >{tmp_path}/up; while :; do sleep 0.05; done"
    runner = start(*shell(f'sh -c "{worker}" & wait'), kill_grace_s=5.0)
    runner.go()
    written(tmp_path / "up")
    runner.order(f"signal {signal.SIGINT.value}")
    assert runner.ended() == -signal.SIGINT
    assert written(told) == "yes"


def test_an_ignored_sigchld_does_not_hide_the_exit_status(tmp_path: Path) -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        runner = Runner(tmp_path, list(shell("exit 5")))
    finally:
        signal.signal(signal.SIGCHLD, before)
    runner.go()
    assert runner.ended() == 5
    runner.close()


def test_a_child_in_its_own_session_is_ended_although_its_parent_ends_first(
    start: Start, tmp_path: Path
) -> None:
    deaf = f"trap '' TERM; echo $$ >{tmp_path}/child; while :; do sleep 0.05; done"
    runner = start(*shell(f'setsid -w sh -c "{deaf}"; echo next'.replace("$$", r"\$\$")), kill_grace_s=0.5)
    runner.go()
    child = int(written(tmp_path / "child"))
    runner.order("stop")
    runner.ended()
    assert not is_running(child)


def test_a_process_runs_until_its_last_thread_ends() -> None:
    program = (
        "import ctypes, threading, time; threading.Thread(target=time.sleep, args=[30]).start(); "
        f"print('up', flush=True); ctypes.CDLL(None).syscall({_EXIT}, 0)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        wait_for(lambda: state_of(process.pid) == "Z", TIMEOUT_S, "its first thread to end")
        assert is_running(process.pid)
        process.kill()
    assert not is_running(process.pid)


@pytest.mark.parametrize("ending", ["", "; sleep 60"], ids=["ends", "is ended"])
def test_a_child_in_its_own_process_group_is_ended_as_well(start: Start, tmp_path: Path, ending: str) -> None:
    """timeout(1) makes such a group, and so does bash for its jobs."""
    text = f"timeout 60 sh -c 'trap \"\" TERM; echo $$ >{tmp_path}/child; while :; do sleep 0.05; done'"
    runner = start(*shell(f"{text} & until [ -s {tmp_path}/child ]; do :; done{ending}"), kill_grace_s=0.5)
    runner.go()
    child = int(written(tmp_path / "child"))
    if ending:
        runner.order("stop")
    runner.ended()
    assert not is_running(child)


@pytest.mark.parametrize("ending", ["exit 3", "exec sleep 60"], ids=["ends", "is ended"])
def test_a_daemon_belongs_to_the_command(start: Start, tmp_path: Path, ending: str) -> None:
    text = f"(setsid sh -c 'echo $$ >{tmp_path}/daemon; exec sleep 60' & echo $! >{tmp_path}/parent)"
    runner = start(*shell(f"{text}; until [ -s {tmp_path}/daemon ]; do :; done; {ending}"))
    runner.go()
    daemon = int(written(tmp_path / "daemon"))
    if "sleep" in ending:
        for _ in range(3):  # each wakes the watchdog
            runner.order(f"signal {signal.SIGURG.value}")
        runner.order("stop")
        runner.ended()
    else:
        assert runner.ended(left=f"sleep (process {daemon})") == 3
    assert not is_running(daemon)
    assert state_of(int(written(tmp_path / "parent"))) != "Z"


def test_what_ends_soon_after_the_command_may_finish(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"(sleep 0.1; echo all >{tmp_path}/written) &"))
    runner.go()
    assert runner.ended() == 0
    assert written(tmp_path / "written").strip() == "all"


def test_without_pidfd_open_the_watchdog_polls(start: Start, tmp_path: Path) -> None:
    """Some containers forbid pidfd_open(2)."""
    forbid = (
        "import os, runpy, sys; os.pidfd_open = lambda _: os.stat('/none'); sys.argv = sys.argv[3:]; "
        "runpy.run_module('tests.run.watchdog_process', run_name='__main__')"
    )
    runner = start(*shell("timeout 60 sleep 50 & exit 7"), user=(sys.executable, "-c", forbid))
    runner.go()
    began_s = boottime_s()
    assert runner.ended() == 7
    assert boottime_s() - began_s < 5.0, "it does not wait for an order"


def test_a_command_that_ends_just_before_the_wait_is_noticed_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a run of `true` would often take half a second longer."""
    waited: list[Sequence[int]] = []
    monkeypatch.setattr(watchdog, "_wait_for", lambda fds, _: waited.append(fds) or [])
    monkeypatch.setattr(watchdog, "continue_if_stopped", lambda *_: None)
    has_ended = iter((False, True))
    command: Any = SimpleNamespace(
        pid=0, end_fd=77, has_ended=lambda: next(has_ended, True), reap_orphans=lambda: None
    )
    one = watchdog._Watchdog(watchdog.Duty((), {}, 1.0, (), []), 5, 6, set())
    one._deadline_s = boottime_s() + 60
    one._let_run(command)
    assert waited == [[5, 77]]


def test_high_descriptors_work() -> None:
    """select(2) accepts none above 1,023, and polity may be started with that many open files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 2048)), hard))
    there, back = os.pipe()
    high = fcntl.fcntl(there, fcntl.F_DUPFD_CLOEXEC, 1500)
    try:
        assert _wait_for([high], 0.01) == []
        os.write(back, b".")
        assert _wait_for([high], None) == [high]
    finally:
        for fd in (there, back, high):
            os.close(fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_a_script_without_an_interpreter_line_is_run_by_the_shell(start: Start, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("exit $1\n")
    script.chmod(0o755)
    runner = start(str(script), "7")
    runner.go()
    assert runner.ended() == 7


def test_a_process_of_another_user_is_named_and_the_role_is_not_given_back(
    start: Start, tmp_path: Path, sudo: str, capfd: pytest.CaptureFixture[str]
) -> None:
    left = tmp_path / "left"
    text = f"sleep 60 & {sudo} sh -c 'echo $$ >{left}; exec sleep 60' & until [ -s {left} ]; do :; done"
    runner = start(*shell(text), user=AS_NOBODY)
    runner.go()
    pid = int(runner.next("survivors"))
    assert pid == int(written(left))
    assert runner.ended() == 0
    try:
        runner.vanish()
        runner.watchdog.wait(TIMEOUT_S)
        assert not runner.given_back.exists(), "that would tell other nodes that nothing runs any more"
        assert is_running(pid)
        assert f"polity: cannot end sleep (process {pid}, user root). " in capfd.readouterr().err
    finally:
        os.kill(pid, signal.SIGKILL)


def test_a_signal_that_the_command_may_not_get_is_reported(start: Start, sudo: str) -> None:
    runner = start(*sudo.split(), "sleep", "60", user=AS_NOBODY)
    pid = runner.go()
    wait_for(lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n", TIMEOUT_S, "it to be root's")
    runner.order(f"signal {signal.SIGTERM.value}")
    assert runner.next("refused") == str(signal.SIGTERM.value)
    os.kill(pid, signal.SIGKILL)
    assert runner.ended() == -signal.SIGKILL


def test_a_child_in_its_own_session_is_ended_although_its_parent_is_an_orphan(
    start: Start, tmp_path: Path
) -> None:
    worker = f"sh -c 'echo $$ >{tmp_path}/worker; exec sleep 60'"
    runner = start(*shell(f"( (setsid -w {worker}; :) & ); exec sleep 60"), kill_grace_s=0.5)
    runner.go()
    pid = int(written(tmp_path / "worker"))
    runner.order(f"signal {signal.SIGTERM.value}")
    runner.ended()
    assert not is_running(pid)


@pytest.mark.parametrize("namespaces", [("--mount",), ("--mount", "--pid", "--fork")])
def test_processes_that_proc_hides_are_ended_as_well(
    start: Start, tmp_path: Path, namespaces: tuple[str, ...]
) -> None:
    """With `hidepid`, /proc hides other users' processes, and a user's own ones if they are not dumpable.

    In a new process namespace, their session began outside and has the number 0, as under nsenter(1).
    """
    demand(None if os.geteuid() == 0 else "only root mounts another /proc")
    tmp_path.chmod(0o777)
    hidden = (
        "import ctypes, signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); signal.alarm(60); "
        f"ctypes.CDLL(None).prctl({_PR_SET_DUMPABLE}, 0, 0, 0, 0); print('hidden', flush=True); "
        "signal.pause()"
    )
    text = f'flock {tmp_path}/held "$@" >{tmp_path}/said & until [ -s {tmp_path}/said ]; do :; done'
    # `hidepid` does not apply to group 0.
    mount = 'mount -t proc -o hidepid=2 proc /proc && exec setpriv --regid 65534 --clear-groups "$@"'
    runner = start(
        *shell(text),
        *("-", sys.executable, "-c", hidden),
        kill_grace_s=0.5,
        user=("unshare", *namespaces, "sh", "-c", mount, "-", *AS_NOBODY),
    )
    runner.go()
    assert runner.ended() == 0
    with open(tmp_path / "held", "rb") as held:
        fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)  # fails while a process still has it


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_stopped_command_handles_a_signal_to_end(start: Start, number: signal.Signals) -> None:
    runner = start("/bin/sleep", "60")
    os.kill(runner.go(), signal.SIGSTOP)
    runner.order(f"signal {number.value}")
    assert runner.ended() == -number


def test_a_stopped_command_is_ended_by_term(start: Start) -> None:
    runner = start("/bin/sleep", "60", kill_grace_s=30.0)
    os.kill(runner.go(), signal.SIGSTOP)
    runner.order("stop")
    assert runner.ended() == -signal.SIGTERM


def test_a_command_stopped_from_the_terminal_is_continued(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go()
    # The watchdog is stopped first. Otherwise it may continue the command before this test sees it stopped.
    for target, number in ((runner.watchdog.pid, signal.SIGSTOP), (pid, signal.SIGTSTP)):
        os.kill(target, number)
        wait_for(lambda target=target: state_of(target) == "T", TIMEOUT_S, "it to be stopped")  # type: ignore[misc]
    runner.watchdog.send_signal(signal.SIGCONT)
    wait_for(lambda: state_of(pid) != "T", TIMEOUT_S, "it to be continued")


def test_ignored_signals_stay_ignored(tmp_path: Path) -> None:
    show = f"grep -E '^SigIgn' /proc/self/status >{tmp_path}/seen"
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        runner = Runner(tmp_path, list(shell(show)))
    finally:
        signal.signal(signal.SIGHUP, before)
    runner.go()
    assert runner.ended() == 0
    runner.close()
    ignored = int((tmp_path / "seen").read_text().split()[1], 16)
    assert ignored & 1 << (signal.SIGHUP - 1)
    assert not ignored & 1 << (signal.SIGTERM - 1)


def test_signals_reach_the_whole_group(start: Start, tmp_path: Path) -> None:
    trap = f"trap 'echo inner >>{tmp_path}/heard; exit' USR1; echo in >{tmp_path}/in"
    inner = f"{trap}; while :; do sleep 0.05; done"
    text = (
        f"sh -c \"{inner}\" & trap 'wait; exit 3' USR1; echo up >{tmp_path}/up; while :; do sleep 0.05; done"
    )
    runner = start(*shell(text))
    runner.go()
    written(tmp_path / "up")
    written(tmp_path / "in")
    runner.order(f"signal {signal.SIGUSR1.value}")
    assert runner.ended() == 3
    assert written(tmp_path / "heard") == "inner"


@pytest.mark.parametrize("closed", ["", "2>&-", ">&- 2>&-"])
def test_when_the_runner_is_dead_the_command_is_ended_and_the_role_given_back(
    start: Start, closed: str
) -> None:
    runner = start("/bin/sleep", "60", user=("sh", "-c", f'exec "$@" {closed}', "-"))
    pid = runner.go()
    runner.vanish()
    wait_until_gone(pid)
    runner.watchdog.wait(TIMEOUT_S)
    assert runner.given_back.exists()


def test_when_the_runner_dies_after_the_command_the_role_is_given_back_too(start: Start) -> None:
    runner = start("/bin/true")
    runner.go()
    assert runner.ended() == 0
    runner.vanish()
    runner.watchdog.wait(TIMEOUT_S)
    assert runner.given_back.exists()


def test_when_the_watchdog_is_killed_the_command_dies_with_its_group(start: Start, tmp_path: Path) -> None:
    # The command closes all inherited descriptors, and ignores all signals that can be ignored.
    program = (
        "import os, signal; os.closerange(3, 1024); "
        "[signal.signal(n, signal.SIG_IGN) for n in (signal.SIGTERM, signal.SIGHUP, signal.SIGIO)]; "
        "child = os.fork() or os.execlp('sleep', 'sleep', '60'); "
        f"open({str(tmp_path / 'child')!r}, 'w').write(f'{{child}}\\n'); os.wait()"
    )
    runner = start(sys.executable, "-c", program)
    pid = runner.go()
    child = int(written(tmp_path / "child"))
    _have_the_kernel_look_for_lost_sockets()
    assert is_running(child)
    runner.watchdog.kill()
    wait_until_gone(pid)
    wait_until_gone(child)


def test_without_sockets_the_command_itself_dies_with_the_watchdog(start: Start) -> None:
    """systemd's `RestrictAddressFamilies=` can forbid them. Then its process group is not killed."""
    program = (
        "import errno, runpy, _socket, sys\n"
        "def refuse(): raise OSError(errno.EAFNOSUPPORT, 'there are none')\n"
        "_socket.socketpair = refuse\n"
        "del sys.argv[:3]\n"
        "runpy.run_module('tests.run.watchdog_process', run_name='__main__')"
    )
    runner = start("/bin/sleep", "60", user=(sys.executable, "-c", program))
    pid = runner.go()
    runner.watchdog.kill()
    wait_until_gone(pid)


def _have_the_kernel_look_for_lost_sockets() -> None:
    """Make the kernel collect unreachable sockets, as it might collect the one that guards the command.

    This loses a socket that only a message to itself holds, together with one end of a pipe. When the kernel
    has collected both, the pipe is closed.
    """
    reading, writing = os.pipe()
    one, other = socket.socketpair()
    with one, other:
        socket.send_fds(one, [b"."], [other.fileno(), writing])
    os.close(writing)
    ready, _, _ = select.select([reading], [], [], TIMEOUT_S)
    os.close(reading)
    assert ready, "the kernel has not collected it"


def test_signals_do_not_end_the_watchdog(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        runner.watchdog.send_signal(number)
    runner.order("stop")
    assert runner.ended() == -signal.SIGTERM, pid


def test_the_command_has_its_own_signals_and_descriptors(start: Start, tmp_path: Path) -> None:
    program = (
        "import os, signal, sys; n = signal.getsignal; "
        "fds = sorted(map(int, os.listdir('/proc/self/fd')))[:4]; "
        f"open({str(tmp_path / 'seen')!r}, 'w').write(repr((fds, "
        "n(signal.SIGTERM) == n(signal.SIGHUP) == signal.SIG_DFL, os.getpgid(0) == os.getpid())) + '\\n')"
    )
    runner = start(sys.executable, "-S", "-c", program)
    runner.go()
    assert runner.ended() == 0
    # The last descriptor is that of the folder itself, or of the file.
    assert written(tmp_path / "seen") == "([0, 1, 2, 3], True, True)"
