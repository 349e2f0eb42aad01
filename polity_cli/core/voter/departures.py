"""Records which voters have left Serf and not returned, as one empty file per node.

The record is updated by the hook on each member event, and by each check of the voter list. Serf itself
forgets absent nodes after a day or a restart, which may be before the next check. A node whose Serf agent was
down does not know who returned in that time, so a quorum has to agree (`operations/departures.py`).
"""

import os
from collections.abc import Iterable
from contextlib import suppress

from polity_cli.core.config.paths import file_of
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system import files

YES = b"yes"
NO = b"no"
ASKS_ADDRESS = b"\0"
"""The prefix that turns a query about a node into a request for its address."""
_STATUS_AFTER = {
    "member-join": MemberStatus.ALIVE,
    "member-failed": MemberStatus.FAILED,
    "member-leave": MemberStatus.LEFT,
}


def query_name(namespace: str) -> str:
    """Return the name of the query that asks about an absent node: whether it has left, or where it was."""
    return f"{namespace}/left"


class Departures:
    """The departures that `node` has seen."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._state_dir = state_dir
        self._namespace = namespace
        self._node = node

    def __contains__(self, name: str) -> bool:
        return os.path.exists(self._path(name))

    def note(self, event: str, members: Iterable[bytes]) -> None:
        """Record a member event. Raises OSError.

        `members` are the lines that Serf passes to a handler: name, address, role and tags, separated by
        tabs.
        """
        files.make_private_folder(self._state_dir)
        for line in members:
            fields = _text(line).split("\t")
            if event != "member-leave" or f"{self._namespace}=voter" in fields[-1].split(","):
                self.see(fields[0], _STATUS_AFTER.get(event, ""))

    def see(self, name: str, status: str) -> None:
        """Record the status that Serf shows for a voter. Raises OSError."""
        if status == MemberStatus.LEFT and name not in self:
            with suppress(FileExistsError):
                files.create(self._path(name), b"")
        elif status in (MemberStatus.ALIVE, MemberStatus.FAILED):
            self.forget(name)

    def forget(self, name: str) -> None:
        """Delete the record of a departure, if there is one. Raises OSError."""
        if name in self:
            os.unlink(self._path(name))  # works on a full disk too
            files.sync(self._state_dir)

    def answer(self, payload: bytes) -> bytes:
        """Return the answer to the query, whose payload is the name of a node."""
        if payload.startswith(ASKS_ADDRESS):
            name = _text(payload.removeprefix(ASKS_ADDRESS))
            if (
                name in self
                and name in ReplaceableVoters(self._state_dir, self._namespace, self._node).read()
            ):
                return NO  # the address may belong to another cluster by now
            book = AddressBook(self._state_dir, self._namespace, self._node).read()
            return book.get(name, "").encode(errors="replace") or NO
        return YES if _text(payload) in self else NO

    def _path(self, name: str) -> str:
        return file_of(self._state_dir, self._namespace, f"{self._node}/{name}", "left")


def _text(line: bytes) -> str:
    return line.removesuffix(b"\n").decode(errors="surrogateescape")
