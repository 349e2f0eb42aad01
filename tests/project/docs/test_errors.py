"""docs/operations/troubleshooting.md quotes the program's messages exactly."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
_ROW = re.compile(r"^\| (`.*?) \| ", re.MULTILINE)
_FROM_SERF = {"Authentication required", "Invalid authentication token"}


def _texts() -> str:
    """Return the program's strings other than docstrings, with `…` for each interpolated value."""
    texts = []
    for path in (ROOT / "polity_cli").rglob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            match node:
                case ast.JoinedStr(values=parts):
                    texts.append("".join(str(p.value) if isinstance(p, ast.Constant) else "…" for p in parts))
                case ast.Constant(value=str(text)) if node not in docstrings:
                    texts.append(text)
    return "\n".join(texts)


@pytest.mark.slow
def test_messages_on_the_page_are_those_of_the_program() -> None:
    page = (ROOT / "docs/operations/troubleshooting.md").read_text(encoding="utf-8")
    section = page.partition("\n## Error messages\n")[2]
    quoted = [text for cell in _ROW.findall(section) for text in re.findall(r"`([^`]+)`", cell)]
    assert len(quoted) > 15
    texts = _texts()
    assert [text for text in quoted if text not in texts and text not in _FROM_SERF] == []
