"""A watchdog that is forked before the role is won."""

import os
import signal
import sys

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.holding.runner import Runner
from polity_cli.roles.run.process import watchdog_link
from polity_cli.roles.run.process.watchdog_link import WatchdogLink
from polity_cli.roles.run.run_locks import lock_run
from polity_cli.system.processes import state_of
from tests.roles.run.specs import held_role, run


def prepared(folder, *argv):
    held, link = held_role(folder, *argv), WatchdogLink()
    link.prepare(held.spec, held.node, held.lock)
    return held, link


def output_of(held, link, folder):
    """Run the job, whose command writes the file `out`."""
    runner = Runner(held, link)
    assert run(runner).code == 0
    return (folder / "out").read_text().split()


def showing(folder):
    return "sh", "-c", f"echo $PPID $POLITY_ROLE $POLITY_TERM >{folder}/out"


def test_the_prepared_watchdog_starts_the_command_in_the_term_that_was_won_later(tmp_path):
    held, link = prepared(tmp_path, *showing(tmp_path))
    pid = link.pid
    assert output_of(held, link, tmp_path) == [str(pid), "job", "7"]


@pytest.mark.parametrize("on_child", [signal.SIG_DFL, signal.SIG_IGN])
@pytest.mark.parametrize(("number", "states"), [(signal.SIGKILL, ("", "Z")), (signal.SIGSTOP, ("T",))])
def test_a_watchdog_that_was_killed_or_stopped_meanwhile_is_replaced(tmp_path, number, states, on_child):
    before = signal.signal(signal.SIGCHLD, on_child)
    try:
        held, link = prepared(tmp_path, *showing(tmp_path))
        first = link.pid
        os.kill(first, number)
        wait_for(lambda: state_of(first) in states, 10, "the signal to take effect")
        assert output_of(held, link, tmp_path)[0] != str(first)
    finally:
        signal.signal(signal.SIGCHLD, before)
    assert state_of(first) == ""


def test_a_watchdog_for_another_form_of_the_name_is_replaced(tmp_path):
    held, link = prepared(tmp_path, *showing(tmp_path))
    assert output_of(held._replace(spec=held.spec._replace(role="other")), link, tmp_path)[1] == "other"


def test_a_dismissed_watchdog_has_released_the_lock(tmp_path):
    held, link = prepared(tmp_path, "true")
    held.lock.close()
    assert lock_run(str(tmp_path), "polity", "n1", "job", agent=str(tmp_path)) is None
    link.dismiss()
    lock = lock_run(str(tmp_path), "polity", "n1", "job", agent=str(tmp_path))
    assert lock is not None
    lock.close()


def test_a_watchdog_releases_nothing_if_its_runner_dies_before_the_start(tmp_path, monkeypatch):
    """The command of an earlier term may still run then, so the role must not count as released."""
    resign = [sys.executable, "-c", f"open({str(tmp_path / 'resigned')!r}, 'w')"]
    shipped = watchdog_link.assignment_of
    monkeypatch.setattr(watchdog_link, "assignment_of", lambda *args: shipped(*args)._replace(resign=resign))
    held, link = prepared(tmp_path, "true")
    os.close(link.orders)
    assert os.waitpid(link.pid, 0)[1] == 0
    os.close(link.events)
    held.lock.close()
    assert not (tmp_path / "resigned").exists()


def test_the_command_inherits_the_blocked_signals_of_the_run_and_no_others(tmp_path):
    show = f"import signal; print(*map(int, signal.pthread_sigmask(0, [])), file=open('{tmp_path}/out', 'w'))"
    before = signal.pthread_sigmask(signal.SIG_SETMASK, {signal.SIGWINCH})
    try:
        held, link = prepared(tmp_path, sys.executable, "-c", show)
    finally:
        after = signal.pthread_sigmask(signal.SIG_SETMASK, before)
    assert after == {signal.SIGWINCH}
    assert output_of(held, link, tmp_path) == [str(signal.SIGWINCH.value)]


def test_a_failed_fork_leaves_no_descriptor_open(tmp_path, monkeypatch):
    def refuse():
        raise BlockingIOError

    held, link = held_role(tmp_path, "true"), WatchdogLink()
    monkeypatch.setattr(os, "fork", refuse)
    before = set(os.listdir("/proc/self/fd"))
    with pytest.raises(BlockingIOError):
        link.prepare(held.spec, held.node, held.lock)
    assert set(os.listdir("/proc/self/fd")) <= before
    held.lock.close()
