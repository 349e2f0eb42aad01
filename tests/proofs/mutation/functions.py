"""Finds the functions of a source file, and replaces their code in the running process."""

import ast
import hashlib
import importlib
import inspect
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class Function(NamedTuple):
    """A function or method, including the functions inside it."""

    path: str
    class_name: str
    name: str
    code: str
    """Has one statement per line, and neither comments nor decorators."""
    source_lines: dict[int, int]
    """For the line of each statement or `case` in `code`, its line in the file."""

    @property
    def key(self) -> str:
        """Identifies this version of the function, wherever it is in its file."""
        return f"{self.path}:{self.name}:{digest(self.class_name + self.code)}"


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def functions_in(path: str) -> Iterator[Function]:
    module = ast.parse(Path(path).read_text())
    for scope in [module, *(node for node in module.body if isinstance(node, ast.ClassDef))]:
        for node in scope.body:
            if not isinstance(node, _DEFINITIONS):
                continue
            if any(ast.unparse(each).endswith(("overload", ".setter")) for each in node.decorator_list):
                continue  # The name refers to another function.
            node.decorator_list = []
            if ast.get_docstring(node):
                node.body = node.body[1:] or node.body
            code = ast.unparse(node)
            pairs = zip(_statement_lines(ast.parse(code)), _statement_lines(node), strict=True)
            yield Function(path, getattr(scope, "name", ""), node.name, code, dict(pairs))


def _statement_lines(tree: ast.AST) -> list[int]:
    nodes = (node for node in ast.walk(tree) if isinstance(node, ast.stmt | ast.match_case))
    return [getattr(node, "pattern", node).lineno for node in nodes]


def namespace_of(function: Function) -> dict:
    name = function.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    return vars(importlib.import_module(name))


def replace(function: Function, tree: ast.Module) -> None:
    """Gives the function new code, which also affects the modules that have already imported it."""
    namespace = namespace_of(function)
    scope = vars(namespace[function.class_name]) if function.class_name else namespace
    old = scope[function.name]
    for wrapper in ("fget", "func", "callback"):  # a property, a cached property, a click command
        old = getattr(old, wrapper, old)
    old = inspect.unwrap(old)

    # `super()` compiles correctly only inside a class.
    module = ast.parse("from __future__ import annotations\nclass Scope: pass")
    module.body[1].body = tree.body
    copy = {**scope, **namespace}
    exec(compile(module, f"<{function.key}>", "exec"), copy)
    new = inspect.unwrap(vars(copy["Scope"])[function.name])
    old.__code__, old.__defaults__, old.__kwdefaults__ = new.__code__, new.__defaults__, new.__kwdefaults__


def trace(function: Function, on_statement: Callable[[tuple[str, int]], None]) -> None:
    """Makes the function report its key and the line number before each statement."""
    tree = ast.parse(function.code)
    for node in list(ast.walk(tree.body[0])):
        for field in ("body", "orelse", "finalbody"):
            block = getattr(node, field, None)
            if isinstance(block, list):
                for index in reversed(range(len(block))):
                    block[index:index] = ast.parse(f"_on_statement({function.key, block[index].lineno})").body
    namespace_of(function)["_on_statement"] = on_statement
    replace(function, tree)
