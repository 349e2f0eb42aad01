"""Parsing durations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.config.duration import seconds


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *(("30", 30), ("2.5", 2.5), (".5", 0.5), ("1e3", 1000), ("30s", 30), ("500 ms", 0.5)),
        *(("5 min", 300), ("1h30m", 5400), ("1D", 86_400), ("2 minutes", 120)),
    ],
)
def test_durations_have_units(text, expected):
    assert seconds(text) == expected


@given(st.text("0123456789 .smhdx-", max_size=6))
def test_a_duration_is_parsed_completely_or_rejected(text):
    try:
        found = seconds(text)
    except ValueError:
        return
    assert found >= 0
    assert text.strip().removeprefix(".")[0].isdigit()


@pytest.mark.parametrize("text", ["", " ", "5x", "s", "-5", "1 30", "nan", "inf", None, True, [5]])
def test_an_invalid_duration_is_rejected(text):
    with pytest.raises(ValueError, match="not a duration"):
        seconds(text)
