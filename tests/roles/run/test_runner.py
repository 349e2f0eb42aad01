"""The runner without a cluster. `tests/real/cluster/test_run.py` tests it with one."""

import errno
import os
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack, nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.devcluster import wait_for
from polity_cli.errors import NoQuorum
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.confirmer import Confirmer
from polity_cli.roles.run.spec import Bounds
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running
from tests.proofs.simulator.source import replace_source
from tests.roles.run.process.watchdogs import shell, written
from tests.roles.run.specs import make_runner, run

BRIEF = Bounds(check_s=0.2, grace_s=3.0, kill_grace_s=0.5)
"""Limits for commands that soon lose their role. On a busy machine a command takes over a second to start."""
WITH_AND_WITHOUT_TERMINAL = pytest.mark.parametrize("has_terminal", [False, True], indirect=True)


def hear(runner, asked_s, answer):
    runner._renewals.put(asked_s, answer)
    runner._obey()


@pytest.mark.parametrize("when", ["before", "meanwhile"])
@WITH_AND_WITHOUT_TERMINAL
def test_a_signal_before_the_start_cancels_it(caplog, tmp_path: Path, when: str) -> None:
    def cancelled_by() -> int:
        if when == "before":
            return signal.SIGTERM
        # By now the runner passes signals on. With `os.kill`, a thread of pytest could receive this one late.
        signal.raise_signal(signal.SIGTERM)
        return 0

    runner = make_runner(tmp_path, "/bin/sh", "-c", f"touch {tmp_path}/started")
    why = "interrupted; nothing was started"
    assert run(runner, cancelled_by) == Ended(128 + signal.SIGTERM, unstarted=why)
    assert caplog.messages == [why]
    assert not (tmp_path / "started").exists()


def test_runs_with_different_state_directories_exclude_each_other(tmp_path: Path) -> None:
    """Root and other users have different ones. The lock lasts as long as the watchdog, not the runner."""
    runner = make_runner(tmp_path, "true")
    lock = runner._held.lock

    def is_free(role: str = "job", agent: str = str(tmp_path)) -> bool:
        lock = run_locks.lock_run(str(tmp_path / "root"), "polity", "n1", role, agent=agent)
        if lock is not None:
            lock.close()
        return lock is not None

    def lose_own_locks() -> int:
        for fd in (lock.node_socket, lock.runner_socket, lock.process_socket):
            assert fd is not None
            os.close(fd)
        lock.node_socket = lock.runner_socket = lock.process_socket = None
        assert not is_free()
        return signal.SIGTERM

    assert [is_free(), is_free(role="another job"), is_free(agent="another")] == [False, True, True]
    long = run_locks.lock_run(str(tmp_path / "long"), "polity", "n1", "job", agent="fe80::1" * 40)
    assert long is not None
    assert not is_free(agent="fe80::1" * 40)
    long.close()
    assert run(runner, lose_own_locks).unstarted
    assert is_free()


def test_the_commands_own_variables_replace_inherited_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("POLITY_ROLE", "POLITY_TERM", "POLITY_NODE"):
        monkeypatch.setenv(name, "5")
    seen = tmp_path / "seen"
    runner = make_runner(tmp_path, "/bin/sh", "-c", f"echo $POLITY_ROLE $POLITY_TERM $POLITY_NODE >{seen}")
    assert run(runner) == Ended(0)
    assert seen.read_text() == "job 7 n1\n"


@pytest.mark.parametrize("slot", ["", "2026-W48"])
def test_a_command_finds_its_own_slot_and_no_older_one(tmp_path: Path, slot: str) -> None:
    seen = tmp_path / "seen"
    runner = make_runner(tmp_path, "/bin/sh", "-c", f'echo "<$POLITY_SLOT>" >{seen}', slot=slot)
    assert run(runner) == Ended(0)
    assert seen.read_text() == f"<{slot}>\n"


def test_the_command_inherits_open_files(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    os.set_inheritable(writing, True)
    runner = make_runner(tmp_path, "/bin/sh", "-c", f"echo mine >/dev/fd/{writing}")
    assert run(runner) == Ended(0)
    os.close(writing)
    assert os.read(reading, 100) == b"mine\n"
    os.close(reading)


def test_the_command_has_the_limits_of_polity(tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/sh", "-c", f"cat /proc/self/limits >{tmp_path}/limits")
    assert run(runner) == Ended(0)
    assert (tmp_path / "limits").read_text() == Path("/proc/self/limits").read_text()


@pytest.mark.slow
@WITH_AND_WITHOUT_TERMINAL
def test_without_an_agent_the_command_is_stopped_after_its_grace_period(caplog, tmp_path: Path) -> None:
    began_s = boottime_s()
    text = "trap '' TERM; sleep 30; sleep 30"
    runner = make_runner(tmp_path, "/bin/sh", "-c", text, bounds=BRIEF)
    ended = run(runner)
    assert boottime_s() - began_s >= 3.5
    assert ended == Ended(128 + signal.SIGKILL, "no quorum has confirmed it for 3 s")
    assert [text.partition(":")[0] for text in caplog.messages] == [
        "cannot confirm that n1 still holds job",
        "n1 has lost job (term 7)",
    ]


@pytest.mark.slow
@WITH_AND_WITHOUT_TERMINAL
def test_a_stopped_watchdog_cannot_keep_the_command_running(tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 60", bounds=BRIEF)

    def stop_the_watchdog() -> None:
        pid = tmp_path / "pid"
        wait_for(lambda: pid.exists() and pid.read_text().endswith("\n"), 20, "the command to run")
        wait_for(lambda: runner._pid, 20, "the watchdog to report the start")
        os.kill(runner._watchdog.pid, signal.SIGSTOP)
        # A runner that does not notice would wait for the watchdog for ever.
        if not is_over.wait(20):
            os.kill(runner._watchdog.pid, signal.SIGKILL)

    is_over = threading.Event()
    helper = threading.Thread(target=stop_the_watchdog)
    began_s = boottime_s()
    helper.start()
    ended = run(runner)
    assert runner._kill_deadline_s() <= began_s + 3.5 + 0.25, "it is due a moment after the deadline"
    assert helper.is_alive(), "the runner has not waited for the stopped watchdog"
    is_over.set()
    helper.join()
    assert ended == Ended(128 + signal.SIGKILL, "no quorum has confirmed it for 3 s", may_run_on=True)
    wait_for(lambda: not is_running(int((tmp_path / "pid").read_text())), 20, "the command to end")


@WITH_AND_WITHOUT_TERMINAL
def test_a_stopped_watchdog_is_killed_a_moment_after_the_kill_grace(tmp_path: Path, monkeypatch) -> None:
    """The runner's clock stands still at that moment, so any further patience would last for ever."""
    runner = make_runner(tmp_path, *shell(f"echo $$ >{tmp_path}/pid; exec sleep 600"))
    runner.start(lambda: 0)
    pid = int(written(tmp_path / "pid"))
    os.kill(runner._watchdog.pid, signal.SIGSTOP)
    os.waitid(os.P_PID, runner._watchdog.pid, os.WSTOPPED | os.WNOWAIT)
    due_s = runner._held.confirmed_s + Bounds().longest_s + 0.251
    replace_source(monkeypatch, boottime_s=lambda: due_s)
    assert runner.wait().may_run_on
    runner._watchdog.close()
    wait_for(lambda: not is_running(pid), 20, "the command to end")


@WITH_AND_WITHOUT_TERMINAL
def test_when_the_watchdog_is_killed_the_runner_kills_the_rest_of_the_command(
    tmp_path: Path,
) -> None:
    """The kernel kills only the command's own process group. The runner cannot be sure that it finds the
    rest."""
    child = tmp_path / "child"
    text = f"timeout 60 sh -c 'echo $$ >{child}; exec sleep 60'; true"
    with subprocess.Popen(["/bin/sleep", "60"]) as another:
        runner = make_runner(tmp_path, "/bin/sh", "-c", text)

        def kill_the_watchdog() -> None:
            wait_for(lambda: child.exists() and child.read_text(), 20, "the command to run")
            os.kill(runner._watchdog.pid, signal.SIGKILL)

        helper = threading.Thread(target=kill_the_watchdog)
        helper.start()
        ended = run(runner)
        helper.join()
        assert (ended.code, ended.may_run_on) == (128 + signal.SIGKILL, True)
        wait_for(lambda: not is_running(int(child.read_text())), 10, "it to end")
        assert another.poll() is None, "an earlier child of this process is unrelated"
        another.kill()


@WITH_AND_WITHOUT_TERMINAL
def test_a_watchdog_that_is_killed_before_it_reports_the_start_may_leave_processes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    child = tmp_path / "child"
    runner = make_runner(
        tmp_path, "/bin/sh", "-c", f"timeout 60 sh -c 'echo $$ >{child}; exec sleep 60'; true"
    )

    def kill_the_watchdog_first(*_: str) -> None:
        wait_for(lambda: child.exists() and child.read_text(), 20, "the command to run")
        os.kill(runner._watchdog.pid, signal.SIGKILL)

    monkeypatch.setattr(runner, "_handle_event", kill_the_watchdog_first)
    ended = run(runner)
    assert ended.may_run_on
    wait_for(lambda: not is_running(int(child.read_text())), 10, "it to end")


@pytest.mark.slow
def test_a_thread_that_cannot_be_started_is_tried_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then nothing extends the deadline of the command."""
    tries: list[Confirmer] = []

    def refuse(confirmer: Confirmer) -> None:
        tries.append(confirmer)
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(Confirmer, "start", refuse)
    runner = make_runner(tmp_path, "/bin/sleep", "60", bounds=BRIEF)
    assert run(runner).lost == "no quorum has confirmed it for 3 s"
    assert len(tries) > 1


def test_unrelated_orphans_are_reaped(tmp_path: Path) -> None:
    """A script may start a job before it executes polity, which then adopts the orphans of that job."""
    started, orphan = tmp_path / "started", tmp_path / "orphan"
    spec = f"until [ -e {started} ]; do sleep 0.02; done; sleep 0.1 & echo $! >{orphan}"
    reaped = f"touch {started}; until [ -s {orphan} ] && [ ! -e /proc/$(cat {orphan}) ]; do sleep 0.05; done"
    with subprocess.Popen(["sh", "-c", spec]):
        assert run(make_runner(tmp_path, "/usr/bin/timeout", "20", "sh", "-c", reaped)) == Ended(0)


def test_a_server_that_daemonizes_is_reported_with_a_hint(caplog, tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/sh", "-c", "setsid -f sleep 60", is_service=True)
    assert run(runner) == Ended(0, has_detached=True)
    (line,) = caplog.messages
    assert "sleep (process " in line
    assert "Run servers in the foreground" in line


def test_too_long_arguments_are_reported(caplog, tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/true", "x" * 200_000)
    why = "/bin/true cannot be started: Argument list too long"
    assert run(runner) == Ended(126, unstarted=why)
    assert caplog.messages == [why]


@pytest.mark.parametrize("number", [errno.ENOMEM, errno.EAGAIN])
def test_a_lack_of_memory_or_processes_has_its_own_exit_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fork", refuse)
    runner = make_runner(tmp_path, "/bin/true")
    ended = run(runner)
    assert ended == Ended(125, unstarted=f"/bin/true cannot be started: {os.strerror(number)}")


def test_signals_are_passed_on_to_the_command(tmp_path: Path) -> None:
    """The command sends each signal to the runner, and exits with 0 if all of them come back."""
    numbers = (
        *(signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2),
        *(signal.SIGINT, signal.SIGTERM),
    )
    program = (
        "import os, signal, sys\n"
        "runner, *numbers = map(int, sys.argv[1:])\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, numbers)\n"
        "for number in numbers:\n"
        "    os.kill(runner, number)\n"
        "    assert signal.sigtimedwait([number], 10), f'{number} does not come'\n"
    )
    words = [str(int(number)) for number in (os.getpid(), *numbers)]
    with ExitStack() as stack:
        for number in numbers:
            # A shell that starts the tests in the background lets them ignore some signals. Ignored signals
            # are not passed on.
            stack.callback(signal.signal, number, signal.signal(number, signal.SIG_DFL))
        runner = make_runner(tmp_path, sys.executable, "-S", "-c", program, *words)
        # Cancel if a signal has no handler, because it would end the tests.
        ended = run(runner, lambda: signal.SIGTERM * (signal.SIG_DFL in map(signal.getsignal, numbers)))
    assert ended == Ended(0, stopped_by=signal.SIGINT), "HUP and QUIT may ask for something else"


@WITH_AND_WITHOUT_TERMINAL
def test_nothing_is_started_after_the_deadline(tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/sh", "-c", f"touch {tmp_path}/started", ago_s=31.0)
    ended = run(runner)
    assert ended == Ended(122, ended.lost, unstarted="its last confirmation is too old")
    assert not (tmp_path / "started").exists()


def test_the_lease_is_not_renewed_once_the_role_is_lost(tmp_path: Path) -> None:
    runner = make_runner(tmp_path, "/bin/true")
    runner._holder.lose("n2 holds it (term 3)", boottime_s())
    assert not runner._renewals.confirmer.goes_on()


def test_a_watchdog_that_reads_no_requests_does_not_block_the_runner(tmp_path: Path) -> None:
    """After hours of confirmations the pipe is full. The runner still has to notice that the role is lost."""
    runner = make_runner(tmp_path, "/bin/true")
    may_block: list[bool] = []

    def look() -> int:
        may_block.append(os.get_blocking(runner._watchdog.orders))
        return signal.SIGTERM

    assert run(runner, look).unstarted
    assert may_block == [False]


def test_the_stop_is_requested_before_the_message_is_written(
    caplog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Writing the message may block until somebody reads it."""
    done = []
    runner = make_runner(tmp_path, "/bin/true")
    monkeypatch.setattr(runner._watchdog, "order", lambda line: done.append((line, len(caplog.messages))))
    hear(runner, boottime_s(), Tenure(9, "n2", b"claim---"))
    assert (done, len(caplog.messages)) == ([("stop", 0)], 1)


def test_the_grace_period_counts_from_when_the_request_was_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The answer may have taken long, and does not confirm the role as of its arrival."""
    orders: list[str] = []
    runner = make_runner(tmp_path, "/bin/true", ago_s=9.0)
    monkeypatch.setattr(runner._watchdog, "order", orders.append)
    asked_s = boottime_s() - 4.0
    hear(runner, asked_s, runner._held.tenure)
    hear(runner, asked_s - 1, runner._held.tenure)  # an answer that was overtaken
    assert orders == [f"until {asked_s + Bounds().grace_s}"]


def test_the_first_renewal_of_a_short_lease_comes_in_time(tmp_path: Path, monkeypatch) -> None:
    """The first confirmation may have taken much of the grace."""
    runner = make_runner(tmp_path, "sleep", "1", bounds=Bounds.of_lease(2), ago_s=0.7)
    monkeypatch.setattr(
        HeldRole,
        "session",
        lambda *_: nullcontext(SimpleNamespace(has_agent=True, voters=SimpleNamespace(backlog=None))),
    )
    monkeypatch.setattr(HeldRole, "confirm", lambda held, *_: held.tenure)
    assert run(runner) == Ended(0)


@pytest.mark.slow
@WITH_AND_WITHOUT_TERMINAL
def test_a_watchdog_that_hangs_does_not_let_the_command_outlive_a_short_lease(tmp_path, monkeypatch) -> None:
    """It is not stopped, but obeys no order. Errors keep arriving, so the runner is never idle."""
    runner = make_runner(tmp_path, "sleep", "5", bounds=Bounds.of_lease(2))
    order = runner._watchdog.order
    monkeypatch.setattr(
        runner._watchdog,
        "order",
        lambda line: order("until 1e9" if line.startswith(("until", "stop")) else line),
    )
    assert runner._kill_deadline_s() - runner._held.confirmed_s < 2 * 0.9 / 1.1
    ended = run(runner)
    assert ended == Ended(128 + signal.SIGKILL, "no quorum has confirmed it for 1.2 s")


def test_a_quorum_that_comes_and_goes_does_not_flood_the_log(caplog, tmp_path: Path, monkeypatch) -> None:
    runner = make_runner(tmp_path, "true")
    monkeypatch.setattr(runner._watchdog, "order", lambda _: None)
    for _ in range(100):
        for answer in (NoQuorum("silence"), NoQuorum("silence"), runner._held.tenure):
            hear(runner, boottime_s(), answer)
    assert [record.levelname for record in caplog.records] == 7 * ["WARNING", "INFO"]


@pytest.mark.parametrize("cause", ["lost role", "TERM"])
@WITH_AND_WITHOUT_TERMINAL
def test_the_stop_signal_replaces_sigterm_even_if_polity_ignores_it(tmp_path: Path, cause: str) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # as in a background job of a shell
    text = f"trap 'exit 42' INT; echo up >{tmp_path}/up; while :; do sleep 0.05; done"
    runner = make_runner(tmp_path, *shell(text), bounds=BRIEF, stop_signal=signal.SIGINT)
    runner.start(lambda: 0)
    written(tmp_path / "up")
    if cause == "TERM":
        os.kill(os.getpid(), signal.SIGTERM)
    else:
        hear(runner, boottime_s(), Tenure(9, "n2", b"claim---"))
    ended = runner.wait()
    runner._watchdog.close()
    assert (ended.code, bool(ended.lost)) == (42, cause != "TERM")


@pytest.mark.parametrize(("is_service", "code"), [(True, None), (False, 0)])
def test_a_server_that_detaches_has_not_finished_its_service(tmp_path: Path, is_service, code) -> None:
    runner = make_runner(tmp_path, "/bin/sh", "-c", "sleep 60 &")
    runner._held = runner._held._replace(spec=runner._held.spec._replace(is_service=is_service))
    assert run(runner).own_code == code
