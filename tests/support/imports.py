"""Finds the modules that a module imports."""

import ast
from pathlib import Path

PACKAGE = Path(__file__).parents[2] / "polity_cli"


def imports(tree):
    """Yield the modules that the code imports anywhere: also inside functions, and for annotations."""
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=names):
                yield from (name.name for name in names)
            case ast.ImportFrom(module=str(module), names=names):
                is_package = (PACKAGE.parent / module.replace(".", "/")).is_dir()
                yield from (f"{module}.{name.name}" for name in names) if is_package else [module]
