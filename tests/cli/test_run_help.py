"""`polity run --help` groups its options, and `polity --help` mentions locks."""

import re

import click

from polity_cli.cli.runs.run import HEADINGS, run
from tests.support.commands import polity


def test_each_option_is_under_exactly_one_heading():
    visible = [option for option in run.params if isinstance(option, click.Option) and not option.hidden]
    expected = [max(option.opts, key=len) for option in visible]
    assert sorted(name for names in HEADINGS.values() for name in names) == sorted([*expected, "--help"])


def test_waiting_comes_first():
    page = polity("run", "--help").stdout
    assert re.findall(r"(?m)^(\w[\w ]*):$", page) == [*HEADINGS, "Exit codes", "Example"]
    assert re.search(r"\nWaiting:\n  --wait ", page)
    assert page.index("Waiting:") < page.index("\n  --")


def test_the_first_help_page_mentions_locks():
    assert "polity also has locks" in polity("--help").stdout
