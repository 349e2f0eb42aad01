"""Finds the modules that a module imports."""

import ast
from importlib.util import resolve_name
from pathlib import Path

PACKAGE = Path(__file__).parents[2] / "polity_cli"
TIERS = ("services", "monitoring", "roles", "core")
"""From the top down."""


def imports(tree, package="polity_cli"):
    """Yield the modules that code in `package` imports, also inside functions and for annotations."""
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=names):
                yield from (name.name for name in names)
            case ast.ImportFrom(module=module, names=names, level=level):
                module = resolve_name("." * level + (module or ""), package)
                is_package = (PACKAGE.parent / module.replace(".", "/")).is_dir()
                yield from (f"{module}.{name.name}" for name in names) if is_package else [module]


def imports_of(path, root=PACKAGE.parent):
    """Like `imports`, for a file below `root`."""
    return imports(ast.parse(path.read_text()), ".".join(path.parent.relative_to(root).parts))
