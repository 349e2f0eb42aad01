"""Keeps the module names of earlier releases working, for programs, pickles, units and `python -m`.

An old name gives the same module object as the new one, so no class exists twice.

This cannot help a process that was started before the upgrade, because that has the earlier `__init__.py`.
The wheel therefore also has files at the old paths that such processes need, and the old modules that were
more than aliases. They come from `scripts/packaging/old_modules/`.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from types import ModuleType

MOVED = {
    "polity_cli.client": "polity_cli.core.client",
    "polity_cli.config": "polity_cli.core.config",
    "polity_cli.consensus": "polity_cli.core.consensus",
    "polity_cli.election": "polity_cli.core.election",
    "polity_cli.membership": "polity_cli.core.membership",
    "polity_cli.operations": "polity_cli.core.operations",
    "polity_cli.transport": "polity_cli.core.transport",
    "polity_cli.voter": "polity_cli.core.voter",
    "polity_cli.wire": "polity_cli.core.wire",
    "polity_cli.failover": "polity_cli.roles.failover",
    "polity_cli.guard": "polity_cli.roles.guard",
    "polity_cli.run": "polity_cli.roles.run",
    "polity_cli.watch": "polity_cli.roles.watch",
    "polity_cli.http": "polity_cli.monitoring.http",
    "polity_cli.notify": "polity_cli.monitoring.notify",
    "polity_cli.reports": "polity_cli.monitoring.reports",
    "polity_cli.status": "polity_cli.monitoring.status",
    "polity_cli.view": "polity_cli.monitoring.view",
    "polity_cli.jobs": "polity_cli.services.jobs",
    "polity_cli.maintenance": "polity_cli.services.maintenance",
    "polity_cli.shutdown": "polity_cli.services.shutdown",
    "polity_cli.units": "polity_cli.services.units",
    # `from polity_cli.run import hold` looks below the package's new name.
    "polity_cli.roles.run.hold": "polity_cli.library.hold",
    "polity_cli.roles.run.standby": "polity_cli.library.standby",
}
"""The new name of each module that has moved. A package's entry covers all of its modules."""


def new_name(name: str) -> str | None:
    """Return today's name of a module, or None if it has not moved."""
    package = name
    while package and package not in MOVED:
        package = package.rpartition(".")[0]
    return MOVED[package] + name.removeprefix(package) if package else None


class OldNameFinder:
    """An entry of `sys.meta_path` that finds moved modules by their old names."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        moved_to = new_name(name)
        moved = find_spec(moved_to) if moved_to else None
        if moved is None or moved.origin is None:
            return None
        spec = ModuleSpec(name, _AliasLoader(name, moved.origin, moved.name), origin=moved.origin)
        spec.submodule_search_locations = moved.submodule_search_locations
        return spec


class _AliasLoader(SourceFileLoader):
    """Imports a module by its new name. For `python -m`, the base class supplies the code of the new file."""

    def __init__(self, name: str, path: str, moved_to: str) -> None:
        super().__init__(name, path)
        self._moved_to = moved_to

    def create_module(self, spec: ModuleSpec) -> None:
        # Other threads can see Python's empty placeholder from now until `exec_module`, so load it first.
        import_module(self._moved_to)

    def exec_module(self, module: ModuleType) -> None:
        # The import statement returns whatever is in `sys.modules` afterwards.
        sys.modules[self.name] = import_module(self._moved_to)


def install() -> None:
    """Put the finder first. Python's own would load a second copy of a module, or a file at its old path."""
    sys.meta_path.insert(0, OldNameFinder())
