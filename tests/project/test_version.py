"""The version of polity."""

from importlib.metadata import distribution
from pathlib import Path

from polity_cli import __version__
from tests.support.commands import polity


def test_the_changelog_names_this_version():
    changelog = (Path(__file__).parents[2] / "CHANGELOG.md").read_text(encoding="utf-8")
    newest = changelog.split("\n## [")[1].partition("]")[0]
    assert newest == ("Unreleased" if ".dev" in __version__ else __version__)


def test_the_package_runs_as_the_command_and_prints_its_version() -> None:
    assert polity("--version").stdout == f"polity {__version__}\n"


def test_the_programs_are_entry_points():
    """Installers write a wrapper for an entry point, which also starts in a path with a blank."""
    points = distribution("polity").entry_points.select(group="console_scripts")
    assert {point.name for point in points if callable(point.load())} == {
        "polity",
        "polity-entrypoint",
        "polity-hook",
    }
