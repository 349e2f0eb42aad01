"""Caches in memory the parts of the local ledger that HTTP role checks need.

A check must not wait for the disk, because the other voters can still confirm a holder whose disk is slow.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from typing import NamedTuple

from polity_cli.core.client.local import current_roles, entered_record, known_roles
from polity_cli.core.consensus.names import as_seen, composed
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError
from polity_cli.monitoring.http.held_roles import HeldRolesFile
from polity_cli.monitoring.http.holding import TenureReading
from polity_cli.system.loop import EventLoop, Worker
from polity_cli.system.threads import shared_future

_PAUSE_S = 0.25
"""The pause after each save. It limits disk writes while holders change frequently."""
_MAX_NAMES = 2000
"""A ledger of up to this many names is cached in full, which takes about a millisecond."""


class _Contents(NamedTuple):
    voter_list: VoterList | None
    is_large: bool
    roles: Sequence[str]
    irregular: list[str]


class LedgerView:
    """The cache, owned by `loop`, which calls `load` and then `run`. Any thread may call `reload`.

    Attributes:
        node: This node's name; empty until `load` has read the ledger.
        voter list: The voter list that this node's voter uses.
        is_large: Whether the ledger has too many names to cache or list them all.
        role_count: The number of roles that a list has: all, or only the current ones if it `is_large`.
        names: The names by which clients may ask for roles without a lookup (`unknown_names.py`). In a large
            ledger, they lack the roles that have long been vacant.
        irregular: The irregular names in the ledger (`consensus/names.py`).
    """

    def __init__(self, loop: EventLoop) -> None:
        self.node = ""
        self.voter_list: VoterList | None = None
        self.is_large = False
        self.role_count = 0
        self.names: set[str] = set()
        self.irregular: list[str] = []
        self._loop = loop
        self._disk = Worker("http-ledger")
        self._has_work = asyncio.Event()
        self._is_outdated = False
        self._next_reload: Future[None] = shared_future()
        self._unsaved: Mapping[str, TenureReading] | None = None
        self._owners = Ledger.owners
        self._max_names = _MAX_NAMES

    def reload(self) -> Future[None]:
        """Schedule a reload of the ledger, and return a future that completes when it is done."""
        reloaded = self._next_reload  # taken first, because the loop replaces it when the reload starts
        self._loop.call(self._mark_outdated)
        return reloaded

    def add_name(self, role: str) -> None:
        """Add an announced role to `names`. A reload drops old locks, even while no client causes one."""
        self.names.add(role)
        if len(self.names) > self._max_names:
            self._mark_outdated()

    def _mark_outdated(self) -> None:
        self._is_outdated = True
        self._has_work.set()

    def save(self, readings: Mapping[str, TenureReading]) -> None:
        """Schedule saving this node's roles. The caller may continue to modify `readings`."""
        self._unsaved = readings
        self._has_work.set()

    async def load(self, path: str, node: str) -> dict[str, bytes]:
        """Read the ledger for the first time, and return the claims of the roles that `node` holds."""
        held = None
        with suppress(LedgerError):
            if contents := await self._disk.run(_call_with_ledger, path, node, self._read):
                self._update_cache(contents)
                held = await self._disk.run(_call_with_ledger, path, node, _held_claims, node)
        self.node = node
        return held or {}

    async def run(self, path: str, held_roles: HeldRolesFile) -> None:
        """Perform the work scheduled by `reload` and `save`, until cancelled."""
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            if self._is_outdated:
                with suppress(LedgerError):  # keep the cached data; `/health` reports the ledger error
                    await self._synchronize(path)
            if self._unsaved is not None:
                readings, self._unsaved = dict(self._unsaved), None
                await self._disk.run(held_roles.save, readings)
            await asyncio.sleep(_PAUSE_S)

    async def _synchronize(self, path: str) -> None:
        reloaded, self._next_reload, self._is_outdated = self._next_reload, shared_future(), False
        try:
            if contents := await self._disk.run(_call_with_ledger, path, self.node, self._read):
                self._update_cache(contents)
        finally:
            reloaded.set_result(None)

    def _read(self, ledger: Ledger) -> _Contents:
        ledger.owners = self._owners  # each read opens the ledger again, and filling this cache is slow
        is_large = len(ledger.roles(limit=_MAX_NAMES + 1)) > _MAX_NAMES
        roles = current_roles(ledger) if is_large else known_roles(ledger)
        self._owners = ledger.owners
        return _Contents(entered_record(ledger), is_large, roles, ledger.irregular_roles())

    def _update_cache(self, contents: _Contents) -> None:
        self.voter_list = contents.voter_list
        self.is_large = contents.is_large
        self.role_count = len(contents.roles)
        self.irregular = irregular = contents.irregular
        self.names = {*contents.roles, *irregular, *map(composed, irregular), *map(as_seen, irregular)}
        self._max_names = len(self.names) + _MAX_NAMES


def _call_with_ledger[T](path: str, node: str, function: Callable[..., T], *args: object) -> T | None:
    """Return `function(ledger, *args)`, or None if the ledger is missing. Raises LedgerError."""
    if (ledger := Ledger.open_existing(path, node)) is None:
        return None
    with closing(ledger):
        return function(ledger, *args)


def _held_claims(ledger: Ledger, node: str) -> dict[str, bytes]:
    tenures = ((role, register.tenure) for role, register in ledger.registers_of(ledger.busy_roles()).items())
    return {composed(role): tenure.claim for role, tenure in tenures if tenure.holder == node}
