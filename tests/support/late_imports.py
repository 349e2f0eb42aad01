"""Performs a process's lazy imports after its files are removed.

It imports nothing else from polity or the tests, because that would change what is loaded.
"""

import ast
import importlib
import inspect
import sys
from functools import cache
from pathlib import Path
from typing import NamedTuple

PACKAGE = "polity_cli"
_ONLY_AT_START = {f"{PACKAGE}.cli.main", f"{PACKAGE}.cli.guesses"}
"""These modules make their late imports before a command starts."""


class LateImport(NamedTuple):
    """`lazy from module import name` in `caller`, with what that module does with the name."""

    caller: str
    module: str
    name: str
    attributes: tuple[str, ...] = ()
    calls: tuple[tuple[int, tuple[str, ...]], ...] = ()
    """The number of positional arguments and the keywords of each call."""


def path_of(root, module):
    path = root.joinpath(*module.split(".")[1:])
    return path / "__init__.py" if (path / "__init__.py").exists() else path.with_suffix(".py")


@cache
def text_of(root, module):
    path = path_of(root, module)
    return path.read_text() if path.exists() else ""


@cache
def late_imports_of(text, module):
    if f"lazy from {PACKAGE}" not in text and f"lazy import {PACKAGE}" not in text:
        return []
    return list(_lazy_imports_in(module, ast.parse(text)))


def _lazy_imports_in(caller, tree):
    nodes = list(ast.walk(tree))
    for node in nodes:
        if isinstance(node, ast.Import) and node.is_lazy:
            yield from (LateImport(caller, it.name, "__name__") for it in node.names if PACKAGE in it.name)
        if not (isinstance(node, ast.ImportFrom) and node.is_lazy and node.module.startswith(PACKAGE)):
            continue
        for alias in node.names:
            local = alias.asname or alias.name
            attributes = [it.attr for it in nodes if isinstance(it, ast.Attribute) and _is(it.value, local)]
            calls = [
                (len(it.args), tuple(keyword.arg for keyword in it.keywords if keyword.arg))
                for it in nodes
                if isinstance(it, ast.Call) and _is(it.func, local)
            ]
            yield LateImport(caller, node.module, alias.name, tuple(attributes), tuple(calls))


def _is(node, name):
    return isinstance(node, ast.Name) and node.id == name


def loaded():
    return {name for name in sys.modules if name.partition(".")[0] == PACKAGE}


def perform(late):
    """Run the import statement, and check the result against what the caller does with it."""
    value = getattr(__import__(late.module, fromlist=[late.name]), late.name)
    for attribute in late.attributes:
        getattr(value, attribute)
    for count, keywords in late.calls:
        inspect.signature(value).bind(*range(count), **dict.fromkeys(keywords))


def public_names():
    return [LateImport(PACKAGE, module, name) for name, module in sys.modules[PACKAGE]._MODULES.items()]


def late_imports_in(root, modules):
    callers = sorted(modules - _ONLY_AT_START)
    return [late for it in callers for late in late_imports_of(text_of(root, it), it)]


def unread_files(root, modules, link, opened):
    """Return the data files that the modules name, except for those that were opened through `link`."""
    data = [it.relative_to(root) for it in root.rglob("*.*") if it.suffix not in (".py", ".pyc")]
    texts = [text_of(root, module) for module in modules]
    named = [it for it in data if any(f'"{it.name}"' in text for text in texts)]
    return sorted(str(it) for it in named if str(link / it) not in opened)


def files_needed_later(opened):
    """Remove this process's package, which must be a link, and return what the process then lacks."""
    link = Path(sys.modules[PACKAGE].__file__).parent
    root = link.resolve()
    link.unlink()
    importlib.invalidate_caches()
    is_program = f"{PACKAGE}.cli.main" not in sys.modules
    pending, done, faults = public_names() if is_program else [], set(), []
    while pending := [it for it in pending + late_imports_in(root, loaded()) if it not in done]:
        done.add(late := pending.pop())
        try:
            perform(late)
        except (AttributeError, ImportError, OSError) as error:
            faults.append(f"{late.caller} imports {late.name}: {error}")
    return faults + unread_files(root, loaded(), link, opened)
