"""The options that commands share, and their values as people type them."""

import click
import pytest

from polity_cli.cli.common.options import (
    Location,
    Percent,
    Seconds,
    expand_home_option,
    reason_option,
    with_location,
)
from tests.support.commands import shell


@pytest.mark.parametrize(
    ("kind", "typed", "value"),
    [
        *((Percent(50, 100), text, 60) for text in ("60", "60%", "60 %")),
        *((Seconds(), text, 300) for text in ("300", "300s", "5m", "5 min")),
    ],
)
def test_values_may_have_units(kind, typed, value):
    assert kind.convert(typed, None, None) == value


def test_a_path_may_start_with_a_tilde(monkeypatch, tmp_path):
    """No shell expands the `~` in `--state=~/FILE`."""
    monkeypatch.setenv("HOME", "/home/me")
    monkeypatch.chdir(tmp_path)
    assert expand_home_option(None, None, "~/backup.term") == "/home/me/backup.term"
    (tmp_path / "~").mkdir()
    (tmp_path / "~" / "backup.term").touch()  # by an earlier version
    assert expand_home_option(None, None, "~/backup.term") == "~/backup.term"


def test_a_reason_that_is_shortened_is_reported(capsys):
    command = click.command()(reason_option(lambda reason: reason))
    assert command.main(["--reason", "new kernel"], standalone_mode=False) == "new kernel"
    assert capsys.readouterr().err == ""
    assert command.main(["--reason", "new\nkernel"], standalone_mode=False) == "new kernel"
    assert "shortened to one line of 100 bytes: new kernel" in capsys.readouterr().err


def test_nan_is_not_a_number_of_seconds() -> None:
    done = shell("$polity run job --grace nan -- true")
    assert (done.returncode, "use a number of seconds, or a value such as 30s" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    "location",
    [Location(), Location("127.0.0.2:1", "/a token", "/state", "db", "/polity.toml")],
    ids=["none", "all"],
)
def test_location_options_round_trip_through_command_line_arguments(location):
    got = []
    command = click.command()(with_location(lambda location: got.append(location)))
    command.main(location.args(), standalone_mode=False)
    assert got == [location]
