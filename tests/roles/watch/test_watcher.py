"""A complete watcher: several sinks, shutdown, and a restart after a kill."""

import json
import os
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, nullcontext
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from polity_cli.core.config.watch import WatchSettings
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.announcements import asks_for_events
from polity_cli.errors import SerfUnreachable
from polity_cli.roles.watch.poller import Reading
from polity_cli.roles.watch.sinks import LineSink, SinkClosed
from polity_cli.roles.watch.watcher import AgentWatcher, Watcher, _request_events, run_watcher
from polity_cli.system.stop import Stop
from tests.support.watching import POLITY, receiver, secret_file, until


@contextmanager
def watching(ask, folder, plan, lines=None):
    watcher = Watcher(
        plan,
        node="n9",
        ask=ask,
        state=str(folder / "state"),
        lines=lines,
        first_retry_s=0.02,
        longest_retry_s=0.05,
    )
    watcher.start()
    try:
        yield watcher
    finally:
        watcher.close()
        assert not any(worker.is_alive() for worker in watcher.workers)


def test_each_sink_receives_all_changes_although_another_fails(
    roles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    roles.move(backup=1)
    log, repaired = tmp_path / "log", threading.Event()
    out = (tmp_path / "out").open("wb", buffering=0)
    with receiver(lambda request: 204 if repaired.is_set() else 500) as server, out:
        plan = WatchSettings(
            exec=f"echo $POLITY_ROLE $POLITY_TERM >>{log}",
            webhook=server.url,
            secret_file=secret_file(tmp_path),
            every_s=600,
        )
        lines = LineSink(out.fileno(), lambda change: f"{change.role} {change.term}")
        with watching(roles.ask, tmp_path, plan, lines) as watcher:
            for term in (2, 3):
                until(lambda t=term: watcher.outbox.delivered("exec") == {"backup": t - 1}, "exec")
                roles.move(backup=term)
                watcher.wake_up.wake("backup", term)
            until(lambda: watcher.outbox.delivered("exec") == {"backup": 3}, "exec")
            until(lambda: watcher.outbox.delivered("stdout") == {"backup": 3}, "stdout")
            assert watcher.outbox.delivered("webhook") == {}
            assert len(watcher.outbox.pending("webhook")) == 3
            repaired.set()
            until(lambda: watcher.outbox.delivered("webhook") == {"backup": 3}, "webhook")
            terms = [json.loads(request.body)["term"] for request in server.requests]
            assert [term for i, term in enumerate(terms) if term not in terms[:i]] == [1, 2, 3]
            assert terms == sorted(terms)
    assert log.read_text() == (tmp_path / "out").read_text() == "backup 1\nbackup 2\nbackup 3\n"


PROGRAM = f"""
import signal, sys
from polity_cli.core.config.watch import WatchSettings
from polity_cli.roles.watch.poller import Reading
from polity_cli.roles.watch.watcher import Watcher
ask = lambda *_: [Reading("{POLITY}", "backup", int(sys.argv[3]), "n1")]
watcher = Watcher(WatchSettings(exec=sys.argv[2], every_s=600), node="n9", ask=ask,
              state=sys.argv[1], first_retry_s=0.02, longest_retry_s=0.05)
watcher.start()
signal.pause()
"""


def start(folder: Path, command: str, term: int) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, "-c", PROGRAM, str(folder / "state"), command, str(term)])


def test_after_a_kill_during_a_command_that_command_runs_again(roles, tmp_path: Path) -> None:
    up, log, go = tmp_path / "up", tmp_path / "log", tmp_path / "go"
    text = f"touch {up}; until test -e {go}; do sleep 0.02; done; echo $POLITY_TERM >>{log}"
    killed = start(tmp_path, text, 1)
    try:
        until(up.exists, "the command to start")
    finally:
        killed.kill()
        killed.wait()
    go.touch()
    until(log.exists, "the command of the killed watcher to end")
    roles.move(backup=2)
    with watching(roles.ask, tmp_path, WatchSettings(exec=text, every_s=600)) as watcher:
        until(lambda: watcher.outbox.delivered("exec") == {"backup": 2}, "both")
    # The first command ran twice, because no watcher saw it end.
    assert log.read_text().split() == ["1", "1", "2"]


def test_after_a_kill_pending_changes_are_delivered_before_newer_ones(roles, tmp_path: Path) -> None:
    log, tried = tmp_path / "log", tmp_path / "tried"
    tried.touch()
    # This command can outlive its watcher, so it must never succeed.
    killed = start(tmp_path, f"echo $POLITY_TERM >>{tried}; exit 1", 3)
    try:
        until(lambda: len(tried.read_text().split()) > 1, "a retry")
    finally:
        killed.kill()
        killed.wait()
    roles.move(backup=4)
    plan = WatchSettings(exec=f"echo $POLITY_TERM >>{log}", every_s=600)
    with watching(roles.ask, tmp_path, plan) as watcher:
        until(lambda: watcher.outbox.delivered("exec") == {"backup": 4}, "both")
    assert log.read_text().split() == ["3", "4"]


def test_delivered_changes_are_not_repeated_after_a_restart(roles, tmp_path: Path) -> None:
    log = tmp_path / "log"
    plan = WatchSettings(exec=f"echo $POLITY_ROLE $POLITY_TERM >>{log}", every_s=600)
    roles.move(backup=4)
    for _ in range(2):
        with watching(roles.ask, tmp_path, plan) as watcher:
            until(lambda w=watcher: w.outbox.delivered("exec") == {"backup": 4}, "it")
    roles.move(backup=4, primary=1)
    with watching(roles.ask, tmp_path, plan) as watcher:
        until(lambda: watcher.outbox.delivered("exec") == {"backup": 4, "primary": 1}, "the other")
    assert log.read_text() == "backup 4\nprimary 1\n"


def test_closing_a_watcher_ends_its_command_which_runs_again_later(roles, tmp_path: Path) -> None:
    up = tmp_path / "up"
    plan = WatchSettings(exec=f"touch {up}; sleep 60", every_s=600)
    roles.move(backup=1)
    with watching(roles.ask, tmp_path, plan) as watcher:
        until(up.exists, "the command to start")
    with watching(roles.ask, tmp_path, WatchSettings(exec="exit 0", every_s=600)) as watcher:
        until(lambda: watcher.outbox.delivered("exec") == {"backup": 1}, "it")


def test_a_closed_stdout_ends_the_watcher_if_there_is_no_other_sink(roles, tmp_path: Path) -> None:
    for command in (None, "exit 0"):
        reading, writing = os.pipe()
        folder = tmp_path / str(command)
        lines = LineSink(writing, lambda change: "line")
        roles.move(backup=1)
        with watching(roles.ask, folder, WatchSettings(exec=command, every_s=600), lines) as watcher:
            assert os.read(reading, 100) == b"line\n"
            assert watcher.failure is None
            os.close(reading)
            if command is None:
                until(lambda w=watcher: isinstance(w.failure, SinkClosed), "the failure")
            else:
                roles.move(backup=2)
                watcher.wake_up.wake("backup", 2)
                until(lambda w=watcher: w.outbox.delivered("exec") == {"backup": 2}, "the other")
                assert watcher.failure is None
        os.close(writing)


def test_a_poller_that_ended_is_a_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(roles: frozenset[str] | None, last_term: object) -> list[Reading]:
        raise ZeroDivisionError

    monkeypatch.setattr(threading, "excepthook", lambda args: None)
    with watching(broken, tmp_path, WatchSettings(exec="exit 0")) as watcher:
        until(lambda: watcher.failure, "the failure")
        assert "poller" in str(watcher.failure)


def test_an_agents_watcher_waits_for_serf_and_logs_that_once(roles, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("polity_cli.roles.watch.watcher._RESTART_S", 0.0)
    roles.move(backup=1)
    roles.cluster.serf_errors += [SerfUnreachable("no Serf agent answers", hint="start it")] * 3
    settings = roles.cluster.settings("n2")._replace(watch=WatchSettings(exec=f"touch {tmp_path}/delivered"))
    stop = Stop()
    thread = AgentWatcher(settings, stop)
    thread.start()
    try:
        until((tmp_path / "delivered").exists, "the command")
        assert caplog.messages == ["cannot report changes: no Serf agent answers. start it"]
    finally:
        stop.set()
        thread.join()


def test_a_watcher_that_fails_waits_for_its_subscription_to_disconnect(roles, monkeypatch):
    disconnected = []

    def subscribe(*_, stop, **__):
        stop.wait(20)
        time.sleep(0.1)
        disconnected.append(stop.is_set())

    monkeypatch.setattr("polity_cli.roles.watch.watcher.subscribe", subscribe)
    reading, writing = os.pipe()
    os.close(reading)
    failure = run_watcher(
        roles.cluster.settings("n2"),
        WatchSettings(),
        node="n2",
        state=None,
        stop=Stop(),
        lines=LineSink(writing, str),
        subscribes=True,
    )
    os.close(writing)
    assert isinstance(failure, SinkClosed)
    assert disconnected == [True]


@pytest.mark.parametrize(
    ("has_agent", "was_reached", "poll_every_s", "requests"),
    [(True, True, 600, 0), (False, False, 600, 2), (False, False, 15, 0), (False, True, 15, 2)],
    ids=["an agent", "rare polls", "polls that ask for events", "a stopped agent"],
)
def test_a_watcher_without_an_agent_asks_for_events(
    roles, monkeypatch, has_agent, was_reached, poll_every_s, requests
):
    serf = MagicMock()
    monkeypatch.setattr("polity_cli.roles.watch.watcher.connect_to_serf", lambda _: nullcontext(serf))
    monkeypatch.setattr("polity_cli.roles.watch.watcher.peers_of", lambda *_: ["n1"])
    monkeypatch.setattr(AgentAddress, "was_reached", was_reached)
    stop = Mock(**{"wait.side_effect": [False, False, True]})
    _request_events(roles.cluster.settings("n2"), "n2", Mock(has_agent=has_agent), poll_every_s, stop)
    assert [asks_for_events(call.args[1]) for call in serf.query.call_args_list] == [True] * requests
