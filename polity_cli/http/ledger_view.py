"""What the reads for HTTP clients need from this node's disk, kept in memory by a thread of its own.

A check must not wait for the disk: a quorum of other voters can confirm the holder while its disk is slow.
"""

import threading
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import closing, suppress

from polity_cli.client.local import entered_record, known_roles
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.names import as_seen, composed
from polity_cli.consensus.rollback import Source
from polity_cli.errors import LedgerError
from polity_cli.http.held_roles import HeldRolesFile
from polity_cli.http.holding import Reading
from polity_cli.system.threads import shared_future
from polity_cli.voter.ledger import Ledger

_PAUSE_S = 0.25
"""Limits the writes to the disk while roles change hands often."""


class LedgerView:
    """Call `load` and then `run` in a dedicated thread. The other methods never block.

    Attributes:
        node: This node's name; empty until `load` has read the ledger.
        electorate: The record that this node's voter has entered.
        role_count: The number of roles in the ledger.
        names: The names by which clients may ask for the roles in the ledger.
        beyond_ascii: The names in the ledger that are not plain ASCII.
    """

    def __init__(self) -> None:
        self.node = ""
        self.electorate: Electorate | None = None
        self.role_count = 0
        self.names: set[str] = set()
        self.beyond_ascii: list[str] = []
        self._changed = threading.Condition()
        self._serials: dict[Source, int] = {}
        self._reload: Future[None] | None = None
        self._unsaved: Mapping[str, Reading] | None = None
        self._stopped = threading.Event()

    def serials(self, seen: Mapping[Source, int]) -> dict[Source, int]:
        """Add the serial numbers that voters have shown, and return the highest number of each voter."""
        with self._changed:
            self._serials |= {source: n for source, n in seen.items() if n > self._serials.get(source, 0)}
            return dict(self._serials)

    def reload(self) -> Future[None]:
        """Have the ledger read again, and then the serial numbers saved."""
        with self._changed:
            self._reload = self._reload or shared_future()
            self._changed.notify()
            return self._reload

    def save(self, readings: Mapping[str, Reading]) -> None:
        """Have this node's roles saved. `readings` may go on changing."""
        with self._changed:
            self._unsaved = readings
            self._changed.notify()

    def stop(self) -> None:
        with self._changed:
            self._stopped.set()
            self._changed.notify()

    def load(self, path: str, node: str) -> dict[str, bytes]:
        """Read the ledger for the first time, and return the claims of the roles that `node` holds."""
        held = {}
        with suppress(LedgerError), closing(Ledger.open(path, node)) as ledger:
            self._read(ledger)
            for role, register in ledger.registers(limit=-1):
                if role and register.tenure.holder == node:
                    held[composed(role)] = register.tenure.claim
        self.node = node
        return held

    def run(self, path: str, held_roles: HeldRolesFile) -> None:
        """Do what `reload` and `save` ask for, until `stop` is called."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._stopped.is_set() or self._reload or self._unsaved)
                reload, readings = self._reload, self._unsaved
                self._reload = self._unsaved = None
            if reload is not None:
                self._synchronize(path, reload)
            if readings is not None:
                held_roles.save(dict(readings))
            if self._stopped.wait(_PAUSE_S):
                return

    def _synchronize(self, path: str, reload: Future[None]) -> None:
        with suppress(LedgerError):  # the view stays as it is; `/health` reports the ledger's fault
            if ledger := Ledger.open_existing(path, self.node):
                with closing(ledger):
                    self._read(ledger)
                    reload.set_result(None)
                    saved = ledger.known_serials()
                    if new := {s: n for s, n in self.serials({}).items() if n > saved.get(s, 0)}:
                        ledger.remember(new)
        if not reload.done():
            reload.set_result(None)

    def _read(self, ledger: Ledger) -> None:
        self.serials(ledger.known_serials())
        self.electorate = entered_record(ledger)
        roles = known_roles(ledger)
        self.role_count = len(roles)
        self.beyond_ascii = [role for role in roles if not role.isascii()]
        self.names = {*roles, *map(composed, self.beyond_ascii), *map(as_seen, self.beyond_ascii)}
