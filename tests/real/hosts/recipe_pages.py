"""Reads the commands that the pages in docs/guides/recipes tell the user to type."""

import re

from tests.real.hosts.machine import ROOT


def text(page: str) -> str:
    return (ROOT / "docs/guides/recipes" / f"{page}.md").read_text(encoding="utf-8")


def commands(page: str, heading: str) -> list[str]:
    """The commands for root under a heading, without their prompts and comments."""
    section = text(page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(r"^(?:[\w,]+ )?# (.+?)(?:  +# .*)?$", section, re.MULTILINE)
    assert found, f"{page} has no commands under {heading!r}"
    return found
