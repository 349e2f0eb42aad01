"""The version of polity."""

from pathlib import Path

from polity_cli import __version__
from tests.support.commands import polity


def test_the_changelog_names_this_version():
    changelog = (Path(__file__).parents[1] / "CHANGELOG.md").read_text(encoding="utf-8")
    assert f"\n## [{__version__}]" in changelog or f"\nWill be {__version__}," in changelog


def test_the_package_runs_as_the_command_and_prints_its_version() -> None:
    assert polity("--version").stdout == f"polity {__version__}\n"
