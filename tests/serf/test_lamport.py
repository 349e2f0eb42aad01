"""LamportWindow."""

from hypothesis import given
from hypothesis import strategies as st

from polity_cli.serf.lamport import LamportWindow

times = st.lists(st.integers(0, 2**64))


def test_an_empty_window_contains_no_time():
    window = LamportWindow()
    assert 0 not in window
    assert not window.before(0)
    assert not window.after(0)
    assert (window.first, window.last) == (None, None)


def test_a_window_can_have_time_zero():
    window = LamportWindow(0)
    assert 0 in window
    assert window.after(1)


@given(times, st.integers(0, 2**64))
def test_every_time_is_before_in_or_after_a_window(seen, time):
    window = LamportWindow(*seen)
    places = [window.before(time), time in window, window.after(time)]
    assert places.count(True) == (1 if seen else 0)


@given(times.filter(bool))
def test_a_window_reaches_from_the_lowest_to_the_highest_time(seen):
    window = LamportWindow(*seen)
    assert (window.first, window.last) == (min(seen), max(seen))


def test_a_window_shows_its_first_and_last_time():
    assert repr(LamportWindow()) == "LamportWindow()"
    assert repr(LamportWindow(4, 2)) == "LamportWindow(2, 4)"
