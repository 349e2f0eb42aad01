"""Serf's RPC as bytes: any input is decoded or is a SerfProtocolError."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.errors import BadInput, SerfProtocolError
from polity_cli.serf.codec import Decoder, encode, parse_header
from tests.serf.noise import cut, values


def decode(pieces):
    """Return the decoded values, and whether an error followed."""
    decoder, found = Decoder(), []
    try:
        for piece in pieces:
            for value in decoder.feed(piece):
                found.append(value)  # noqa: PERF402 - keeps the values before an error
    except SerfProtocolError:
        return found, True
    return found, False


@given(st.binary(max_size=300) | st.binary(max_size=300).map(lambda tail: b"\x82\xa3Seq" + tail))
def test_random_bytes_cause_only_protocol_errors(data):
    decode(iter([data]))


@pytest.mark.slow
@given(st.lists(values.filter(lambda v: isinstance(v, dict)), max_size=4), st.lists(st.integers(0, 10_000)))
def test_encoded_values_are_decoded_from_any_pieces(sent, places):
    data = encode(*sent)
    found, refused = decode(cut(data, places))
    assert not refused
    assert encode(*found) == data


@given(
    st.lists(st.fixed_dictionaries({"Seq": st.integers(0, 9), "Error": st.text(max_size=3)}), min_size=1),
    st.binary(min_size=1, max_size=100),
    st.lists(st.integers(0, 10_000)),
)
def test_values_before_invalid_bytes_are_decoded(sent, tail, places):
    data = encode(*sent) + tail
    found, _ = decode(iter([data]))
    assert found[: len(sent)] == sent
    assert decode(cut(data, places))[0][: len(sent)] == sent


@pytest.mark.slow
@given(values)
def test_parse_header_accepts_any_value(value):
    header = parse_header(value)
    if header is not None:
        assert isinstance(value, dict)
        assert header == (value["Seq"], value["Error"])


@given(st.binary(max_size=40))
def test_text_that_is_not_utf8_is_encoded_unchanged(raw):
    text = next(Decoder().feed(b"\x81\xa1x\xd9" + bytes([len(raw)]) + raw))
    assert encode(text) == msgpack.packb(
        {"x": raw.decode("utf-8", "surrogateescape")}, unicode_errors="surrogateescape"
    )
    assert raw in encode(text)


@pytest.mark.parametrize("value", [2**64, object(), "\ud800"])
def test_values_that_msgpack_cannot_encode_are_bad_input(value):
    with pytest.raises(BadInput):
        encode(value)
