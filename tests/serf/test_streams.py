"""Calls, streams and queries: which answers have a body, and how a stream ends."""

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.errors import (
    SerfProtocolError,
    SerfRequestError,
    SerfTimeout,
    SerfUnreachable,
)
from polity_cli.serf.types import (
    Ack,
    Done,
    Response,
    StreamClosed,
    StreamOverflow,
    UserEvent,
)
from tests.serf.servers import DONE, LIMIT_S, USER, agent


def test_the_error_of_a_join_may_have_a_body():
    def script(peer):
        peer.answer(peer.expect("join")[0], {"Num": 0}, error="1 error occurred:\n\t* no route\n\n")
        peer.answer(peer.expect("stats")[0], {})

    with agent(script) as client:
        with pytest.raises(SerfRequestError) as caught:
            client.join(["10.0.0.1:7946"])
        assert str(caught.value) == "1 error occurred:\n\t* no route\n\n"
        assert client.stats() == {}


def test_an_unsupported_command_raises_serfs_error_message():
    def script(peer):
        peer.answer(peer.expect("get-coordinate")[0], error="Unsupported command")

    with agent(script) as client:
        with pytest.raises(SerfRequestError, match=r"^Unsupported command$"):
            client.get_coordinate("n1")
        with pytest.raises(SerfUnreachable):
            client.members()


def test_next_returns_none_without_a_stream_item_and_raises_after_the_end():
    def script(peer):
        stream_seq, _ = peer.expect("stream")
        peer.answer(stream_seq)
        seq, body = peer.expect("stop")
        assert body == {"Stop": stream_seq}
        peer.answer(seq)
        peer.until_closed()

    with agent(script) as client:
        stream = client.stream()
        assert stream.next(0.0) is None
        assert stream.next(0.02) is None
        assert [stream.closed] == [False]
        client.stop(stream)
        stream.stop()  # has no effect
        assert [stream.closed] == [True]
        with pytest.raises(StreamClosed):
            stream.next(1.0)
        assert list(stream) == []


def test_next_without_waiting_returns_stream_items_that_have_arrived():
    def script(peer):
        seq, _ = peer.expect("stream")
        peer.answer(seq)
        peer.answer(seq, USER)
        peer.until_closed()

    with agent(script) as client:
        stream = client.stream()
        wait_for(lambda: stream.next(0.0) is not None, LIMIT_S, "the event")


def test_late_items_of_a_stopped_stream_are_dropped():
    def script(peer):
        old, _ = peer.expect("stream")
        peer.answer(old)
        seq, _ = peer.expect("stop")
        peer.answer(old, USER)
        peer.answer(seq)
        new, _ = peer.expect("stream")
        peer.answer(old, USER)
        peer.answer(new)
        peer.answer(old, USER)
        peer.answer(new, {**USER, "Name": "new"})
        peer.answer(old, USER)
        peer.until_closed()

    with agent(script) as client:
        old = client.stream()
        old.stop()
        new = client.stream()
        event = new.next(LIMIT_S)
        assert isinstance(event, UserEvent)
        assert event.name == "new"
        assert new.next(0.05) is None
        with pytest.raises(StreamClosed):
            old.next(0.0)


@pytest.mark.parametrize("text", ["Invalid event filter", "Stream with given sequence exists"])
def test_a_refused_stream_raises_and_leaves_the_connection_usable(text):
    def script(peer):
        peer.answer(peer.expect("stream")[0], error=text)
        peer.answer(peer.expect("stats")[0], {})

    with agent(script) as client:
        with pytest.raises(SerfRequestError, match=rf"^{text}$"):
            client.stream("nonsense")
        assert client.stats() == {}


def test_a_malformed_item_ends_only_its_own_stream():
    def script(peer):
        bad, _ = peer.expect("stream")
        peer.answer(bad)
        good, _ = peer.expect("monitor")
        peer.answer(good)
        peer.answer(bad, USER)
        peer.answer(bad, {"Event": "earthquake"})
        peer.answer(good, {"Log": "line"})
        peer.until_closed()

    with agent(script) as client:
        bad, good = client.stream(), client.monitor()
        assert good.next(LIMIT_S) == "line"
        assert isinstance(bad.next(0.0), UserEvent)
        with pytest.raises(SerfProtocolError, match="earthquake"):
            bad.next(0.0)
        assert bad.closed
        assert not good.closed


def test_an_unread_stream_drops_items_and_reports_the_gap():
    def script(peer):
        stream, _ = peer.expect("monitor")
        peer.answer(stream)
        for number in range(5):
            peer.answer(stream, {"Log": str(number)})
        peer.answer(peer.expect("stats")[0], {})
        peer.expect("stats")
        peer.answer(stream, {"Log": "after"})
        peer.until_closed()

    with agent(script, buffer_records=2) as client:
        log = client.monitor()
        client.stats()
        assert [log.next(0.0), log.next(0.0)] == ["0", "1"]
        with pytest.raises(StreamOverflow, match="3 records") as caught:
            log.next(0.0)
        assert caught.value.dropped == 3
        assert log.next(0.0) is None
        with pytest.raises(SerfTimeout):
            client._connection("test").call("stats", None, lambda body: None, timeout_s=0.05)
        assert log.next(LIMIT_S) == "after"


def test_a_stream_of_an_agent_that_ended_yields_its_items_and_then_raises():
    def script(peer):
        seq, _ = peer.expect("stream")
        peer.answer(seq)
        peer.answer(seq, USER)

    with agent(script) as client:
        stream = client.stream()
        assert isinstance(next(stream), UserEvent)
        with pytest.raises(SerfUnreachable, match=r"closed the connection \(asked for: stream\)"):
            next(stream)
        assert stream.closed
        stream.stop()


def test_a_query_streams_its_items_without_the_empty_ones():
    def script(peer):
        seq, _ = peer.expect("query")
        peer.answer(seq)
        peer.answer(seq, {"Type": "ack", "From": "n1", "Payload": None})
        peer.answer(seq, {"Type": "response", "From": "n1", "Payload": b"\xff\0"})
        for _ in range(1000):
            peer.answer(seq, {"Type": "response", "From": "", "Payload": None})
            peer.answer(seq, {"Type": "ack", "From": "", "Payload": None})
        peer.answer(seq, {"Type": "response", "From": "n2", "Payload": None})
        peer.answer(seq, DONE)
        peer.answer(seq, {"Type": "response", "From": "n3", "Payload": b"after the end"})
        peer.answer(peer.expect("stats")[0], {})

    with agent(script, buffer_records=8) as client:
        query = client.query("load")
        assert list(query) == [Ack("n1"), Response("n1", b"\xff\0"), Response("n2", b""), Done()]
        with pytest.raises(StreamClosed):
            query.next(0.0)
        assert client.stats() == {}


def test_late_answers_of_a_stopped_query_are_dropped():
    def script(peer):
        old, _ = peer.expect("query")
        peer.answer(old)
        new, _ = peer.expect("query")
        peer.answer(old, {"Type": "response", "From": "n1", "Payload": b"old"})
        peer.answer(new)
        peer.answer(old, DONE)
        peer.answer(new, {"Type": "response", "From": "n1", "Payload": b"new"})
        peer.answer(new, DONE)
        peer.until_closed()

    with agent(script) as client:
        client.query("q").stop()
        assert list(client.query("q")) == [Response("n1", b"new"), Done()]


def test_a_query_that_never_completes_times_out():
    def script(peer):
        peer.answer(peer.expect("query")[0])
        peer.until_closed()

    with agent(script, timeout_s=0.1) as client, pytest.raises(SerfTimeout, match="asked for: query"):
        list(client.query("q", timeout_s=0.05))
