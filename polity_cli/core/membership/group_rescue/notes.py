"""Stores this node's notes about rescues, and answers a rescue's requests.

The notes are in a file next to the ledger. They change only under the ledger's write lock, so a rescue can
check its reservation and rewrite the ledger in one step.
"""

import os
from collections.abc import Callable
from contextlib import closing, suppress

from polity_cli.core.client.local import open_ledger
from polity_cli.core.config.paths import file_of, unwritable
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus import group_rescue as rules
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.group_rescue import RescueNotes
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.transport.questions import Body, decode, encode
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.core.wire.fields import Garbled, sized
from polity_cli.core.wire.rescue_notes import decode_node, decode_notes, decode_rescue
from polity_cli.errors import LedgerError
from polity_cli.system import files
from polity_cli.system.clock import boottime_s

RESERVATION_S = 30.0
"""How long a killed rescue delays the next one. A rescue needs less to read thousands of roles."""


class NoteStore:
    """The notes of `node`. Any thread or process may use them, and every method may raise PolityError."""

    def __init__(self, settings: Settings, node: str) -> None:
        self.node = node
        self.settings = settings
        self._path = file_of(settings.state_dir, settings.namespace, node, "rescues")

    def open_ledger(self) -> closing[Ledger]:
        return closing(open_ledger(self.settings.state_dir, self.settings.namespace, self.node))

    def read(self) -> RescueNotes:
        """Return the notes, without a reservation that has expired."""
        try:
            with open(self._path, "rb") as file:
                content = decode(file.read()) or {}
            notes = decode_notes(content.get("notes"))
        except FileNotFoundError:
            return RescueNotes()
        except (OSError, Garbled) as error:
            raise LedgerError(
                f"cannot read {self._path}: {error}",
                hint="check the file's permissions. If it is damaged, move it away while no rescue is "
                "running",
            ) from error
        # After a reboot the stored time is meaningless, which at worst makes a rescue wait or start again.
        saved_s = content.get("saved_s")
        is_valid = isinstance(saved_s, float) and 0 <= boottime_s() - saved_s < RESERVATION_S
        return notes if is_valid else rules.release(notes, notes.attempt)

    def change(self, rule: Callable[[RescueNotes], RescueNotes]) -> RescueNotes:
        """Apply a rule to the notes, and return them once they are durable."""
        with self.open_ledger() as ledger, ledger.transaction(VOTER_LIST):
            old = self.read()
            new = rule(old)
            if new != old:
                self._write(new)
        return new

    def answer(self, request: Body) -> Body:
        """Apply the step that a rescue requests, if any, and return the notes. Raises Garbled."""
        if "step" in request:
            notes = self.change(lambda notes: _apply(notes, request))
        else:
            notes = self.read()
        replaceable = ReplaceableVoters(self.settings.state_dir, self.settings.namespace, self.node)
        return {"notes": notes, "replaceable": sorted(replaceable.read())}

    def _write(self, notes: RescueNotes) -> None:
        try:
            files.replace(self._path, encode({"notes": notes, "saved_s": boottime_s()}), 0o644)
        except OSError as error:
            raise unwritable(self._path, error) from error
        # The agent must be able to read what root has written, whatever root's umask.
        with suppress(OSError, NotImplementedError):
            os.chmod(self._path, 0o644, follow_symlinks=False)


def _apply(notes: RescueNotes, request: Body) -> RescueNotes:
    attempt = sized(request.get("attempt"), ID_BYTES)
    match request["step"]:
        case "reserve":
            return rules.reserve(notes, attempt, decode_node(request.get("by")))
        case "announce":
            return rules.announce(notes, attempt, decode_rescue(request.get("succession")))
        case "release":
            return rules.release(notes, attempt)
    raise Garbled("an unknown step of a rescue")
