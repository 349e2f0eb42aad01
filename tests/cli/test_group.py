"""The list of commands and their help pages."""

import re

import pytest

from polity_cli.cli.group import COMMANDS
from tests.project.docs.command_lines import parse
from tests.support.commands import polity


def test_the_list_of_commands_fits_into_80_columns() -> None:
    page = polity("--help", COLUMNS="80").stdout.partition("\nLeader election:\n")[2]
    rows = [line for line in page.partition("\nOptions:\n")[0].splitlines() if line.startswith(" ")]
    assert [line.split()[0] for line in rows] == list(COMMANDS)
    assert not [line for line in rows if line.endswith("...")]


def test_the_main_help_page_starts_with_an_election() -> None:
    examples = re.findall(r"^    (polity .*)", polity("--help").stdout, re.MULTILINE)
    assert [example.split()[1] for example in examples] == [
        "agent",
        "elect",
        "run",
        "job",
        "service",
        "status",
    ]
    for example in examples:
        parse(example.removesuffix(" &"))


def test_a_misspelt_command_gets_a_suggestion() -> None:
    assert "Did you mean 'transfer'?" in polity("transfr", "a").stderr
    assert "Did you mean 'add'?" in polity("service", "ad").stderr


@pytest.mark.parametrize("words", [(), ("./run-backup",)])
def test_a_missing_subcommand_is_a_usage_error(words: tuple[str, ...]) -> None:
    done = polity(*words)
    assert (done.returncode, done.stdout) == (2, "")


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_help_pages_end_with_exit_codes_and_an_example(command: str) -> None:
    done = polity(command, "--help")
    assert done.returncode == 0
    assert done.stderr == ""
    assert "None" not in done.stdout
    codes, example = done.stdout.split("Exit codes:\n")[1].split("\n\nExample:\n")
    assert codes.startswith("  0    ")
    assert "polity " in example
