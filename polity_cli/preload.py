"""Keeps a running process independent of the package's files, which an upgrade may replace at any time.

A process that can outlive an upgrade calls `preload` when it starts. From then on, it reaches the
installation only through command lines and sockets. `tests/compatibility/test_preload.py` checks this.
"""

import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from types import CodeType

LATE_MODULES = (
    "core.config.token_group",
    "core.consensus.bootstrap",
    "core.consensus.describe",
    "core.consensus.inventory",
    "core.consensus.reconfiguration_state",
    "core.membership.auto_bootstrap",
    "core.membership.bootstrap",
    "core.operations.bootstrap",
    "core.operations.census",
    "core.operations.existing_cluster",
    "core.operations.unfinished_bootstrap",
    "core.transport.agent_lock",
    "core.transport.agent_socket",
    "core.transport.exchange.connection",
    "core.transport.exchange.limits",
    "core.transport.exchange.tls",
    "core.transport.exchange.visit",
    "core.wire.report",
    "system.sudo",
    "system.systemd",
)
"""The modules that an import inside a function can add to such a process, directly or not."""


class _LoadedCode(SourceFileLoader):
    """Reads a module's code now, and supplies it when the module is imported."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._code = super().get_code(name)

    def get_code(self, fullname: str) -> CodeType | None:
        return self._code


class _Preloaded(dict[str, ModuleSpec]):
    """An entry of `sys.meta_path` that finds the preloaded modules."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return self.get(name)


def preload(*others: str) -> None:
    """Read the code of `LATE_MODULES` and `others` into memory, without running it.

    Importing them instead would load asyncio and ssl, which slows down every short lock and enlarges every
    supervisor.
    """
    preloaded = _Preloaded()
    for module in (*LATE_MODULES, *others):
        name = f"polity_cli.{module}"
        spec = None if name in sys.modules else find_spec(name)
        # A program that bundles polity in an archive has no files that an upgrade would replace.
        if spec and type(spec.loader) is SourceFileLoader:
            spec.loader = _LoadedCode(name, spec.loader.path)
            preloaded[name] = spec
    sys.meta_path.insert(0, preloaded)
