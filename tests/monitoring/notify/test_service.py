"""The agent's thread on a node where Serf, the disk or the thread itself fails."""

import threading
import time
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config.notify import NotifySettings
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.questions import encode
from polity_cli.core.wire.report import NodeReport
from polity_cli.errors import SerfUnreachable
from polity_cli.monitoring.notify import peers, service, status_reader
from polity_cli.monitoring.notify.journal import Incident, Journal
from polity_cli.monitoring.notify.notifier import PeerState
from polity_cli.monitoring.status.node_problems import notification_fault
from polity_cli.monitoring.status.status import Status
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
from tests.proofs.simulator.source import replace_source
from tests.support.watching import receiver, until


@pytest.fixture(autouse=True)
def sessions(monkeypatch):
    """Serf is down, and time passes 200 times as fast."""
    replace_source(monkeypatch, monotonic=lambda: 200 * time.monotonic())
    monkeypatch.setattr(Client, "session", Mock(side_effect=SerfUnreachable("serf is away")))
    return Client.session


@pytest.fixture
def hang():
    released = threading.Event()
    yield lambda *_, **__: released.wait()
    released.set()


class QuickStop(Stop):
    waits = 0

    def wait(self, timeout_s, *, until=None):
        self.waits += 1
        return super().wait(timeout_s / 200, until=until)


@contextmanager
def running(folder, *, votes=True, **table):
    settings = Settings("", None, str(folder), "polity", None, notify=NotifySettings(timeout_s=9000, **table))
    made = service.NotifyService(settings, "n1", lambda: votes, stop := QuickStop())
    thread = start_thread("notify", made.run)
    try:
        yield made, stop
    finally:
        stop.set()
        thread.join(0.2)


@pytest.mark.parametrize(
    "cause", ["serf is away", "reading the status timed out", "an unexpected error occurred"]
)
@pytest.mark.slow
def test_a_node_with_no_status_and_a_hung_disk_sends_an_alert_and_no_heartbeat(
    tmp_path, monkeypatch, hang, cause
):
    monkeypatch.setattr(service.files, "replace", hang)
    monkeypatch.setattr(status_reader, "_HUNG_S", 30 if "timed out" in cause else float("inf"))
    if "serf" not in cause:
        monkeypatch.setattr(Status, "read", hang if "timed out" in cause else Mock(side_effect=KeyError))
    with receiver() as server, running(tmp_path, url=server.url, heartbeat_url=server.url):
        until(lambda: server.requests, "a message")
    (request,) = server.requests
    assert all(it in request.body.decode() for it in ("FAIL n1 cannot check", cause, "#no_status"))


def test_a_heartbeat_that_keeps_failing_is_reported_while_the_node_sends_them(tmp_path):
    with receiver(lambda _: 404) as server:
        table = NotifySettings(exec="true", heartbeat_url=server.url, timeout_s=9000)
        settings = Settings("", None, str(tmp_path), "polity", None, notify=table)
        made = service.NotifyService(settings, "n1", lambda: True, QuickStop())
        made._notifier.hear({}, [], asked_all=True)
        made._send_heartbeat()
        assert made.heartbeat_error() == ""
        made._send_heartbeat()
    text = notification_fault("n1", NodeReport(heartbeat_error=made.heartbeat_error()))
    assert all(part in text for part in ("the heartbeats of n1 fail", "404"))
    made._notifier.hear({"n0": PeerState(leads=True)}, [], asked_all=True)
    assert made.heartbeat_error() == ""


def leave_untold(folder, count):
    """Write a journal with problems that no message has told yet."""
    journal = Journal(Incident(f"j{n}", f"j{n}", "error", "failed", text=f"j{n} fails") for n in range(count))
    Path(file_of(str(folder), "polity", "n1", "notify")).write_bytes(encode({"incidents": journal.data()}))


def test_a_long_message_holds_up_no_later_one(tmp_path):
    leave_untold(tmp_path, 50)
    with (
        receiver(lambda it: 400 if len(it.body) > 2000 else 204) as server,
        running(tmp_path, url=server.url),
    ):
        until(
            lambda: any(b"FAIL j" in it.body and len(it.body) <= 2000 for it in server.requests), "the jobs"
        )
        until(lambda: any(b"Open problems: 51" in it.body for it in server.requests), "the later problem")


def test_a_command_that_keeps_failing_gets_a_short_message(tmp_path):
    leave_untold(tmp_path, 50)
    command = f"test ${{#POLITY_MESSAGE}} -le 1024 && cat >>{tmp_path}/mail"
    (mail := tmp_path / "mail").touch()
    with running(tmp_path, exec=command):
        until(lambda: "FAIL j" in mail.read_text(), "a short message")


def test_a_hung_thread_lets_another_voter_send_and_shows_in_the_report(tmp_path, sessions, hang):
    with running(tmp_path, exec="true") as (made, _):
        answer = made.topics[peers.TOPIC].answer
        until(lambda: answer({}).get("card", {}).get("leads"), "the node to lead")
        sessions.side_effect = hang
        until(lambda: answer({}) == {} and "is stuck" in made.error(), "the node to fall silent")


def test_a_missing_file_shows_before_any_message_is_due(tmp_path):
    with running(tmp_path, url_file=str(tmp_path / "absent")) as (made, stop):
        until(lambda: stop.waits and "cannot read the URL" in made.error(), "the error")


def test_a_non_voter_sends_no_queries(tmp_path, sessions):
    with running(tmp_path, votes=False, exec="true") as (made, stop):
        until(lambda: stop.waits > 3, "some rounds")
        assert (sessions.call_count, made.error(), made.topics[peers.TOPIC].answer({})) == (0, "", {})
