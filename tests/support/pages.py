"""What pages of docs/ show, for tests that do it."""

import re
from pathlib import Path


def blocks(page: str, language: str) -> list[str]:
    """The blocks of one language on a page, in order."""
    text = (Path(__file__).parents[2] / "docs" / f"{page}.md").read_text(encoding="utf-8")
    return [part.split("```")[0] for part in text.split(f"```{language}\n")[1:]]


def anchors(page: Path) -> set[str]:
    """The fragments that a page's headings get, as GitHub makes them."""
    prose = re.sub(r"(?ms)^```.*?^```$", "", page.read_text(encoding="utf-8"))
    headings = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-") for heading in headings}
