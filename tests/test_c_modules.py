"""The C modules that stand in for `signal` and `socket`."""

from __future__ import annotations

import ast
from pathlib import Path

from polity_cli import c_modules


def test_the_source_uses_only_names_that_the_c_modules_have():
    """mypy knows no types of `_signal`, and would not notice a name that only `signal` has."""
    used = set()
    for path in Path(c_modules.__file__).parent.rglob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        imports = [n for n in nodes if isinstance(n, ast.ImportFrom) and n.module == c_modules.__name__]
        modules = {alias.name for node in imports for alias in node.names}
        used |= {
            (node.value.id, node.attr)
            for node in nodes
            if isinstance(node, ast.Attribute)
            and isinstance(node.value, ast.Name)
            and node.value.id in modules
        }
    assert ("signal", "SIGTERM") in used
    assert [(module, name) for module, name in used if not hasattr(getattr(c_modules, module), name)] == []
