"""The options that many commands have, as values."""

from __future__ import annotations

import click
import pytest

from polity_cli.cli.arguments import Location
from polity_cli.cli.options import with_location


@pytest.mark.parametrize(
    "location",
    [Location(), Location("127.0.0.2:1", "/a token", "/state", "db", "/polity.toml")],
    ids=["none", "all"],
)
def test_another_process_gets_the_same_location_from_its_words(location):
    got = []
    command = click.command()(with_location(lambda location: got.append(location)))
    command.main(location.words(), standalone_mode=False)
    assert got == [location]
