"""Following the events of an agent through restarts, silence and gaps."""

import threading

import pytest

from polity_cli.errors import (
    SerfError,
    SerfUnreachable,
)
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import follow
from polity_cli.serf.types import (
    StreamOverflow,
    UserEvent,
)
from tests.serf.servers import LIMIT_S, USER, server


class Clock:
    """Replaces `threading.Event().wait`. It does not sleep, and stops after a number of pauses."""

    def __init__(self, pauses):
        self.pauses = []
        self._allowed = pauses

    def __call__(self, timeout_s):
        if timeout_s > 0:
            self.pauses.append(timeout_s)
        return len(self.pauses) > self._allowed


def test_follow_reconnects_and_reports_each_change():
    def script_for(name):
        def script(peer):
            seq, body = peer.expect("stream")
            assert body == {"Type": "user"}
            peer.answer(seq)
            peer.answer(seq, {**USER, "Name": name})

        return script

    changes = []
    seen = []
    wait = Clock(pauses=1)
    with server(script_for("one"), script_for("two")) as addr:
        for client, event in follow(
            lambda: SerfClient.connect(addr), "user", wait=wait, draw=lambda: 0.0, on_change=changes.append
        ):
            assert isinstance(client, SerfClient)
            if isinstance(event, UserEvent):
                seen.append(event.name)
    assert seen == ["one", "two"]
    assert [change.connected for change in changes] == [True, False, True, False]
    assert isinstance(changes[1].error, SerfUnreachable)
    assert wait.pauses == [0.1, 0.1]


def test_follow_waits_longer_after_each_failure():
    def refuse():
        raise SerfUnreachable("refused")

    rng = iter([0.0, 0.5, 0.999, 0.0, 0.0, 0.0, 0.0])
    wait = Clock(pauses=6)
    options = {"first_retry_s": 0.1, "longest_retry_s": 1.0}
    assert list(follow(refuse, wait=wait, draw=lambda: next(rng), **options)) == []
    assert wait.pauses == pytest.approx([0.1, 0.15, 0.2002, 0.8, 1.0, 1.0, 1.0])


def test_follow_yields_none_during_silence_until_it_is_stopped():
    def script(peer):
        peer.answer(peer.expect("stream")[0])
        peer.until_closed()

    stop = threading.Event()
    events = []
    with server(script) as addr:
        connect = lambda: SerfClient.connect(addr)  # noqa: E731
        for _, event in follow(connect, wait=stop.wait, tick_s=0.01):
            events.append(event)
            if len(events) == 3:
                stop.set()
    assert events == [None, None, None]


def test_follow_reports_an_overflow_and_continues():
    def script(peer):
        seq, _ = peer.expect("stream")
        peer.answer(seq)
        for _ in range(3):
            peer.answer(seq, USER)
        peer.answer(peer.expect("stats")[0], {})
        assert gap_reported.wait(LIMIT_S)  # an earlier event would fall into the gap
        peer.answer(seq, {**USER, "Name": "after"})
        peer.until_closed()

    def on_change(change):
        changes.append(change)
        if isinstance(change.error, StreamOverflow):
            gap_reported.set()

    stop, gap_reported = threading.Event(), threading.Event()
    changes = []
    seen = []
    with server(script) as addr:
        for client, event in follow(
            lambda: SerfClient.connect(addr, buffer_records=1),
            wait=stop.wait,
            draw=lambda: 0.0,
            on_change=on_change,
        ):
            if isinstance(event, UserEvent):
                if not seen:
                    client.stats()
                seen.append(event.name)
                if event.name == "after":
                    stop.set()
    assert seen[0] == "deploy"
    assert seen[-1] == "after"
    assert all(change.connected for change in changes)
    assert gap_reported.is_set()


@pytest.mark.parametrize("text", ["Invalid event filter", "Authentication required"])
def test_follow_raises_errors_that_a_retry_cannot_solve(text):
    def script(peer):
        peer.answer(peer.expect("stream")[0], error=text)
        peer.until_closed()

    with server(script) as addr, pytest.raises(SerfError, match=rf"^{text}$"):
        next(follow(lambda: SerfClient.connect(addr), "nonsense", wait=lambda s: False, draw=lambda: 0.0))
