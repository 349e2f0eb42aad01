"""The version of polity."""

from pathlib import Path

from polity_cli.version import __version__


def test_the_changelog_names_this_version():
    changelog = (Path(__file__).parents[1] / "CHANGELOG.md").read_text(encoding="utf-8")
    assert f"\n## [{__version__}]" in changelog or f"\nWill be {__version__}," in changelog
