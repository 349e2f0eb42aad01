"""The watchdog finds, signals and stops all processes of a command, even detached ones."""

import fcntl
import os
import signal
import sys
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running, state_of
from tests.roles.run.process.watchdogs import TIMEOUT_S, WITHOUT_TERMINAL, Start, shell, written
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY

_PR_SET_DUMPABLE = 4


@pytest.mark.parametrize("order", ["stop", f"signal {signal.SIGTERM.value}"])
@pytest.mark.slow
def test_the_whole_process_group_gets_the_grace_period(start: Start, tmp_path: Path, order: str) -> None:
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


def test_a_process_that_ignores_sigint_gets_sigterm(start: Start, tmp_path: Path) -> None:
    """A shell has its background processes ignore Ctrl-C."""
    told = tmp_path / "told"
    worker = f"trap 'echo yes >{told}; exit' TERM; echo up >{tmp_path}/up; while :; do sleep 0.05; done"
    runner = start(*shell(f'sh -c "{worker}" & wait'), kill_grace_s=5.0)
    runner.go()
    written(tmp_path / "up")
    runner.order(f"signal {signal.SIGINT.value}")
    assert runner.ended() == -signal.SIGINT
    assert written(told) == "yes"


def test_a_child_in_its_own_session_is_terminated_even_if_its_parent_exits_first(
    start: Start, tmp_path: Path
) -> None:
    deaf = f"trap '' TERM; echo $$ >{tmp_path}/child; while :; do sleep 0.05; done"
    runner = start(*shell(f'setsid -w sh -c "{deaf}"; echo next'.replace("$$", r"\$\$")), kill_grace_s=0.5)
    runner.go()
    child = int(written(tmp_path / "child"))
    runner.order("stop")
    runner.ended()
    assert not is_running(child)


@pytest.mark.parametrize("ending", ["", "; sleep 60"], ids=["ends", "is ended"])
def test_a_child_in_its_own_process_group_is_also_terminated(
    start: Start, tmp_path: Path, ending: str
) -> None:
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


def test_a_signal_that_is_refused_for_lack_of_permission_is_reported(start: Start, sudo: str) -> None:
    runner = start(*sudo.split(), "sleep", "60", user=AS_NOBODY)
    pid = runner.go()
    wait_for(lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n", TIMEOUT_S, "it to be root's")
    runner.order(f"signal {signal.SIGTERM.value}")
    assert runner.next("refused") == str(signal.SIGTERM.value)
    os.kill(pid, signal.SIGKILL)
    assert runner.ended() == -signal.SIGKILL


def test_a_child_in_its_own_session_is_terminated_even_if_its_parent_is_an_orphan(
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
@pytest.mark.slow
def test_processes_hidden_in_proc_are_also_terminated(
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
def test_a_suspended_command_can_handle_a_termination_signal(start: Start, number: signal.Signals) -> None:
    runner = start("/bin/sleep", "60")
    os.kill(runner.go(), signal.SIGSTOP)
    runner.order(f"signal {number.value}")
    assert runner.ended() == -number


def test_a_suspended_command_is_terminated_by_sigterm(start: Start) -> None:
    runner = start("/bin/sleep", "60", kill_grace_s=30.0)
    os.kill(runner.go(), signal.SIGSTOP)
    runner.order("stop")
    assert runner.ended() == -signal.SIGTERM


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


@WITHOUT_TERMINAL
def test_a_command_that_no_shell_would_resume_is_continued(start: Start) -> None:
    runner = start(*shell("kill -TSTP $$; exit 7"))
    runner.go()
    assert runner.ended() == 7


@pytest.mark.slow
def test_a_process_that_keeps_replacing_itself_is_killed(start: Start, tmp_path: Path) -> None:
    """Each process forks and exits at once, so any list of them is outdated when it is complete."""
    program = (
        "import os, signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(flush=True)\n"
        "until = time.time() + 15\n"
        "while time.time() < until and not os.fork(): pass\n"
        "os._exit(0)"
    )
    text = f'flock {tmp_path}/held "$@" >{tmp_path}/up; sleep 60'
    runner = start(*shell(text), "-", sys.executable, "-S", "-c", program, kill_grace_s=0.3)
    runner.go()
    written(tmp_path / "up")
    runner.order("stop")
    runner.ended()
    with open(tmp_path / "held", "rb") as held:
        fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
