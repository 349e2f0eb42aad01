"""The name of a class means one thing in the whole package."""

import ast
from collections import defaultdict
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "polity_cli"

# Programs import the second one by this name.
KEPT = {"Settings": ["core/config/settings.py", "devcluster/settings.py"]}


@pytest.mark.slow
def test_no_two_classes_have_the_same_name():
    files = defaultdict(list)
    for path in sorted(PACKAGE.rglob("*.py")):
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.ClassDef):
                files[node.name.lstrip("_")].append(str(path.relative_to(PACKAGE)))
    assert {name: paths for name, paths in files.items() if len(paths) > 1} == KEPT
