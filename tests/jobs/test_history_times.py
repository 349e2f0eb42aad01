"""`polity job logs --at` accepts the times that `polity job history` shows."""

import pytest

from polity_cli.cli.jobs import history

NOW_AT = 1_798_801_200  # around noon on 1 January, so that earlier days are in another year


@pytest.mark.parametrize("hours_ago", [0, 1, 24, 49, 30 * 24])
def test_a_shown_time_is_read_back(monkeypatch, hours_ago):
    monkeypatch.setattr(history, "time", lambda: NOW_AT)
    at = NOW_AT - hours_ago * 3600
    assert history.parse_time(history._time(at)) == at


def test_an_iso_time_may_have_a_zone():
    assert history.parse_time("2027-01-01T11:00Z") == NOW_AT


@pytest.mark.parametrize("text", ["", "soon", "25:00", "tomorrow 03:00"])
def test_other_text_is_refused(text):
    with pytest.raises(ValueError, match=r"Invalid isoformat|hour must be"):
        history.parse_time(text)
