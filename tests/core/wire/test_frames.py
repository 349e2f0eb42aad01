"""Messages on a byte stream."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.wire.frames import HEAD, frame, take_frame


@given(st.lists(st.tuples(st.integers(0, 2**32 - 1), st.binary()), max_size=5), st.integers(1, 40))
def test_messages_arrive_complete_and_in_order_however_the_stream_is_split(messages, step):
    stream = b"".join(frame(*message) for message in messages)
    received, taken = bytearray(), []
    for at in range(0, len(stream), step):
        received += stream[at : at + step]
        while message := take_frame(received):
            taken.append(message)
    assert (taken, received) == (messages, b"")


def test_a_message_that_is_too_long_is_refused_by_its_header_alone():
    assert take_frame(bytearray(frame(7, b"abc")), 3) == (7, b"abc")
    with pytest.raises(ValueError, match="4 bytes, 3 at most"):
        take_frame(bytearray(frame(7, b"abcd")[: HEAD.size]), 3)


def test_the_header_is_the_one_that_running_agents_expect():
    assert frame(258, b"abc") == b"\0\0\0\3\0\0\1\2abc"
