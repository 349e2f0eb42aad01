"""The files, links and commands that the README and docs/ mention exist."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import polity_cli
from polity_cli import errors, testing
from tests.project.docs import cli_reference, json_reference
from tests.project.docs.command_lines import ROOT, parse
from tests.support.imports import TIERS
from tests.support.pages import anchors
from tests.support.releases import RELEASES
from tests.support.shapes import mismatches

PAGES = [*sorted(ROOT.glob("*.md")), *sorted((ROOT / "docs").rglob("*.md"))]
_FENCE = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
_NESTED = re.compile(r"\$\(([^)]*)\)")
_SHELL = re.compile(r"[|;&]|\d?[<>]")
_SCRIPT = re.compile(r"--shell '[^']*'")
_NAMES = [str(page.relative_to(ROOT)) for page in PAGES]


def _text(page: Path) -> str:
    return page.read_text(encoding="utf-8")


def test_the_reference_of_the_commands_is_up_to_date() -> None:
    message = "run `.venv/bin/python -m tests.project.docs.cli_reference > docs/reference/cli.md`"
    assert _text(ROOT / "docs/reference/cli.md") == cli_reference.document(), message


def test_every_command_has_a_valid_example() -> None:
    for words, command in cli_reference.commands():
        example = getattr(command, "example", "")
        assert words in example, f"{words} has no example"
        assert [parse(line) for line in _polity_lines(example.splitlines())]


def test_the_developer_guide_lists_each_package() -> None:
    paths = [
        path for tier in ("", "jobs", *TIERS) for path in (ROOT / "polity_cli" / tier).glob("*/__init__.py")
    ]
    picture = _FENCE.search(_text(ROOT / "docs/internals/developing.md").partition("## The tiers")[2])[0]
    assert set(re.findall(r"(\w+)/(?!\w)", picture)) == {path.parent.name for path in paths}


@pytest.mark.parametrize("page", PAGES, ids=_NAMES)
def test_link_targets_exist(page: Path) -> None:
    broken = []
    for link in _LINK.findall(_FENCE.sub("", _text(page))):
        if "://" in link:
            continue
        name, _, fragment = link.partition("#")
        target = (page.parent / name).resolve() if name else page
        if not target.exists() or (fragment and fragment not in anchors(target)):
            broken.append(link)
    assert broken == []


def test_no_page_mentions_a_commit() -> None:
    assert [(page.name, commit) for page in PAGES for commit in RELEASES if commit[:7] in _text(page)] == []


def test_the_readme_starts_with_the_demo_and_test_commands() -> None:
    start = "\n".join(_text(ROOT / "README.md").splitlines()[:30])
    assert "scripts/demo" in start
    assert "scripts/test" in start


@pytest.mark.parametrize("page", PAGES, ids=_NAMES)
def test_shown_commands_exist(page: Path) -> None:
    lines = re.findall(r"^ *(?:[\w,]+ )?[$#] (.+)", "\n".join(_FENCE.findall(_text(page))), re.MULTILINE)
    spans = re.findall(r"(?<!`)`(polity [^`]+)`(?!`)", _FENCE.sub("", _text(page)))
    for command in _polity_lines([*lines, *spans]):
        parse(command)


def _polity_lines(lines: list[str]) -> Iterator[str]:
    """The calls of polity in lines of shell, each without what the shell makes of its output."""
    for line in lines:
        for whole in (_NESTED.sub("nested", line), *_NESTED.findall(line)):
            for part in _SHELL.split(_SCRIPT.sub("--shell script", whole).split(" # ")[0]):
                if part.split()[:1] == ["polity"] and "..." not in part:
                    yield part.strip()


@pytest.mark.parametrize(
    "answer", json_reference.EXAMPLES, ids=lambda answer: f"{answer['command']}-{answer.get('outcome')}"
)
def test_an_example_of_json_has_the_documented_shape(answer: dict[str, object]) -> None:
    assert mismatches(answer) == []


def test_the_tests_and_scenarios_of_each_claim_exist() -> None:
    table = _text(ROOT / "tests" / "README.md").partition("| Guarantee | Tests |")[2].partition("\n\n")[0]
    named = [
        name for row in table.splitlines()[2:] for name in re.findall(r"`(\w[\w/.]+)`", row.split(" | ")[1])
    ]
    scenarios = ROOT / "tests" / "proofs" / "simulation" / "transcripts"
    assert len(named) > 25
    assert [
        name for name in named if not (ROOT / name if "/" in name else scenarios / f"{name}.txt").is_file()
    ] == []


def test_the_api_reference_lists_every_public_name() -> None:
    listed = set(re.findall(r"(?m)^::: polity_cli\.(.+)", _text(ROOT / "docs/reference/api.md")))
    public = {*polity_cli.__all__, *(f"testing.{name}" for name in testing.__all__)}
    assert listed == public - set(errors.__all__) | {"errors"}
