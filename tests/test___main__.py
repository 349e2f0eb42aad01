"""`python -m polity_cli`."""

from __future__ import annotations

from tests.support.commands import polity


def test_the_package_runs_as_the_command_and_prints_its_version() -> None:
    from polity_cli import __version__

    assert polity("--version").stdout == f"polity {__version__}\n"
