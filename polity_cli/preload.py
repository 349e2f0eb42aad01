"""Keeps a running process independent of the package's files, which an upgrade may replace at any time.

A process that can outlive an upgrade calls `preload` when it starts. From then on, it reaches the
installation only through command lines and sockets. `tests/compatibility/test_preload.py` checks this.
"""

import os
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType
from typing import override

_PREFIX = "polity_cli."
_INSTALLED_IN = os.path.dirname(os.path.dirname(__file__))


class _LoadedCode(SourceFileLoader):
    """Reads a module's code now, and supplies it when the module is imported."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self.code = super().get_code(name)

    @override
    def get_code(self, fullname: str) -> CodeType | None:
        return self.code


class _Preloaded(dict[str, ModuleSpec]):
    """An entry of `sys.meta_path` that finds the preloaded modules."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return self.get(name)


def preload() -> None:
    """Read the code of each module that a lazy import can still load, directly or not, without running it.

    Importing these modules instead would load asyncio and ssl, which slows down every short lock and enlarges
    every supervisor.
    """
    preloaded = _Preloaded()
    pending = set(sys.lazy_modules)
    while pending:
        name = pending.pop()
        if not name.startswith(_PREFIX) or name in sys.modules or name in preloaded:
            continue
        if (source := _source_of(name)) is None:
            continue
        loader = _LoadedCode(name, source)
        spec = spec_from_file_location(name, source)
        assert spec is not None
        assert loader.code is not None
        spec.loader = loader
        preloaded[name] = spec
        pending.add(name.rpartition(".")[0])
        pending.update(_possible_imports(loader.code))
    sys.meta_path.insert(0, preloaded)


def _possible_imports(code: CodeType) -> Iterator[str]:
    """Yield the names of the modules that a module imports, among others that are not modules."""
    for module in code.co_names:
        if module.startswith(_PREFIX):
            yield module
            if os.path.isdir(_path_of(module)):  # `from package import module`
                yield from (f"{module}.{name}" for name in code.co_names)


def _source_of(name: str) -> str | None:
    """Return a module's file. There is none for another kind of name, or if polity runs from an archive."""
    path = _path_of(name)
    source = os.path.join(path, "__init__.py") if os.path.isdir(path) else f"{path}.py"
    return source if os.path.isfile(source) else None


def _path_of(name: str) -> str:
    return os.path.join(_INSTALLED_IN, name.replace(".", os.sep))
