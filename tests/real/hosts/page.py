"""Reads the commands that pages of the manual tell the user to type."""

import re
from collections.abc import Iterator

from tests.real.hosts.machine import ROOT

_CONSOLE = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def installation(heading: str) -> str:
    """The commands for root under a heading, as a script."""
    page = (ROOT / "docs/reference/samples.md").read_text(encoding="utf-8")
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = [line for block in _CONSOLE.findall(section) for line in block.splitlines()]
    commands = [line[2:] for line in lines if line.startswith("# ")]
    assert commands, f"{heading!r} installs nothing"
    return "\n".join(commands)


def recipe(heading: str, name: str = "operations/nodes.md") -> Iterator[list[tuple[str, str]]]:
    """The blocks of commands below a heading: each line with its host, or "" for all hosts."""
    page = (ROOT / "docs" / name).read_text(encoding="utf-8")
    section = page.partition(f"\n### {heading}\n")[2].partition("\n##")[0]
    for block in _CONSOLE.findall(section):
        lines = [re.fullmatch(r"(?:(\w+) )?# (.+)", line) for line in block.splitlines()]
        yield [(line[1] or "", line[2]) for line in lines if line]
