"""The list of commands, their help pages, and that each is imported only when it is asked for."""

from __future__ import annotations

import subprocess
import sys

import pytest

from polity_cli.cli.group import COMMANDS
from tests.support.commands import polity


def test_the_list_of_commands_fits_into_80_columns() -> None:
    page = polity("--help", COLUMNS="80").stdout.partition("\nCommands:\n")[2].splitlines()
    assert [line.split()[0] for line in page] == list(COMMANDS)
    assert not [line for line in page if line.endswith("...")]


def test_a_misspelt_command_gets_a_suggestion() -> None:
    assert "Did you mean 'transfer'?" in polity("transfr", "a").stderr


@pytest.mark.parametrize("command", COMMANDS)
def test_help_pages_end_with_exit_codes_and_an_example(command: str) -> None:
    done = polity(command, "--help")
    assert done.returncode == 0
    assert done.stderr == ""
    assert "None" not in done.stdout
    codes, example = done.stdout.split("Exit codes:\n")[1].split("\n\nExample:\n")
    assert codes.startswith("  0    ")
    assert "polity " in example


def test_elect_imports_no_other_command_and_no_slow_module() -> None:
    program = (
        "import sys\n"
        "from polity_cli.cli.group import cli\n"
        "cli.main(['elect', '--help'], standalone_mode=False)\n"
        "import polity_cli.cli.command, polity_cli.cli.progress, polity_cli.cli.operation\n"
        "import polity_cli.client.session, polity_cli.serf.client\n"
        "print(*sys.modules, file=sys.stderr)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    loaded = set(done.stderr.split())
    slow = {
        "asyncio",
        "logging",
        "tomllib",
        "requests",
        "importlib.metadata",
        "dataclasses",
        "json",
        "subprocess",
    }
    others = {f"polity_cli.{name}" for name in ("devcluster", "doctor", "agent", "api")}
    commands = {module for module, _ in COMMANDS.values()} - {"polity_cli.cli.elect"}
    assert loaded & (slow | others | commands) == set()
