"""Which signals the watchdog sends for a request to stop, and when, on a simulated clock."""

import socket
from signal import SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1
from unittest.mock import Mock

import pytest

from polity_cli.roles.run.process import command, watchdog
from polity_cli.roles.run.process.command import RunningCommand
from polity_cli.roles.run.process.watchdog import _wait_for
from tests.proofs.simulator.source import replace_source

SCRIPT, TOOL = 77, 78
KILL_GRACE_S = 10.0


class ScriptWithTool(RunningCommand):
    """A script that exits at `exits_s`, and whose tool survives everything except SIGKILL."""

    def __init__(self, exits_s, stop_signal):
        super().__init__(-1, Mock(), stop_signal, session=0)
        self.pid = SCRIPT
        self.now_s = 0.0
        self.received = []
        self._exits_s = exits_s

    def receive(self, _, number):
        if number != SIGCONT:
            self.received.append((round(self.now_s, 1), number))
        return True

    def has_ended(self):
        return self.now_s > self._exits_s

    def running(self):
        return [] if any(number == SIGKILL for _, number in self.received) else [TOOL]

    reap = reap_orphans = resume_after_tstp = Mock(return_value=0)


@pytest.fixture
def signals_for(monkeypatch):
    def simulate(orders, *, exits_s=1, deadline_s=100, ignores=False, stop_signal=SIGTERM):
        """Return what the tool receives. `orders` maps times to signals and other orders of the runner."""
        script = ScriptWithTool(exits_s, stop_signal)
        pending = sorted(orders.items())
        ours, theirs = socket.socketpair()

        def wait(fds, limit_s):
            if ready := _wait_for(fds, 0):
                return ready
            if limit_s is None:
                ours.sendall(b"done\n")
            elif pending and pending[0][0] <= script.now_s + limit_s:
                script.now_s, order = pending.pop(0)
                ours.sendall(f"{order if isinstance(order, str) else f'signal {order}'}\n".encode())
            else:
                script.now_s += min(limit_s, 0.01)
            return _wait_for(fds, 0)

        monkeypatch.setenv("POLITY_TERM", "")
        replace_source(monkeypatch, boottime_s=lambda: script.now_s)
        monkeypatch.setattr(watchdog, "_wait_for", wait)
        monkeypatch.setattr(watchdog, "launch", lambda *_: script)
        processes = Mock(signal_group=script.receive, members=lambda _: [TOOL], pidfd_open=lambda _: None)
        monkeypatch.setattr(command, "processes", processes)
        monkeypatch.setattr(command, "ignores_signal", lambda *_: ignores)
        with ours, theirs:
            ours.sendall(f"until {deadline_s}\ngo 7\n".encode())
            assignment = watchdog.Assignment("job", (), {}, KILL_GRACE_S, (), [])
            watchdog._CommandWatchdog(assignment, theirs.fileno(), theirs.fileno(), set()).serve()
        return script.received

    return simulate


@pytest.mark.parametrize(
    ("orders", "expected"),
    [
        ({1: SIGTERM, 1.1: SIGTERM}, [(1, SIGTERM)]),
        ({1: SIGTERM, 2: SIGTERM}, [(1, SIGTERM), (2, SIGTERM)]),
        ({1: SIGTERM, 1.1: SIGINT}, [(1, SIGTERM), (1.1, SIGINT)]),
        ({0.8: SIGUSR1, 0.9: SIGUSR1, 1: SIGTERM}, [(0.8, SIGUSR1), (0.9, SIGUSR1), (1, SIGTERM)]),
    ],
)
def test_only_identical_stop_signals_in_quick_rescue_are_merged(signals_for, orders, expected):
    assert signals_for(orders) == [*expected, (11, SIGKILL)]


@pytest.mark.parametrize("number", [SIGHUP, SIGINT, SIGQUIT])
def test_a_tool_has_half_the_kill_grace_after_its_script_has_died(signals_for, number):
    assert signals_for({1: number}) == [(1, number), (6, SIGTERM), (11, SIGKILL)]


def test_a_background_job_that_ignores_ctrl_c_is_stopped_at_once(signals_for):
    assert signals_for({1: SIGINT}, ignores=True) == [(1, SIGINT), (1, SIGTERM), (11, SIGKILL)]


def test_an_earlier_reload_does_not_delay_the_stop_signal(signals_for):
    assert signals_for({1: SIGHUP}, exits_s=20) == [(1, SIGHUP), (20, SIGTERM), (30, SIGKILL)]


@pytest.mark.parametrize("number", [SIGHUP, SIGQUIT])
@pytest.mark.parametrize(("exits_s", "kill_s"), [(1, 11), (99, 12)], ids=["script died", "script runs"])
@pytest.mark.parametrize(("orders", "deadline_s"), [({2: "stop"}, 100), ({}, 2)], ids=["lost", "deadline"])
def test_a_lost_role_is_signalled_at_once(signals_for, number, exits_s, kill_s, orders, deadline_s):
    received = signals_for({1: number, **orders}, exits_s=exits_s, deadline_s=deadline_s)
    assert received == [(1, number), (2, SIGTERM), (kill_s, SIGKILL)]


@pytest.mark.parametrize("number", [SIGHUP, SIGQUIT])
def test_an_earlier_hup_or_quit_does_not_count_as_the_stop_signal(signals_for, number):
    def times_for(orders):
        received = signals_for(orders, exits_s=99, stop_signal=number)
        return [at_s for at_s, sent in received if sent == number]

    assert times_for({1: number, 2: "stop"}) == [1, 2]
    assert times_for({1: number, 1.1: "stop"}) == [1]
    assert times_for({1: SIGTERM, 2: "stop"}) == [1]
