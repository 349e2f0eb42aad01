"""The hook's record of voters that left Serf and were not seen since: an empty file for each.

Serf forgets them after a day and when it restarts, which may be before the next command. A node whose Serf
was down has missed who came back meanwhile, so only a quorum's records count (`membership/witnesses.py`).
"""

from __future__ import annotations

import os
from contextlib import suppress

from polity_cli.system import files
from polity_cli.voter.schema import file_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

YES, NO = b"yes", b"no"


def query_name(namespace: str) -> str:
    """The query that asks whether a node has left. Its own name keeps it from voters that do not know it."""
    return f"{namespace}/left"


class Departures:
    """The departures that `node` has seen."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._state_dir, self._namespace, self._node = state_dir, namespace, node

    def __contains__(self, name: str) -> bool:
        return os.path.exists(self._path(name))

    def note(self, event: str, members: Iterable[bytes]) -> None:
        """Record a member event. Serf's lines have name, address, role and tags. Raises OSError."""
        os.makedirs(self._state_dir, mode=0o700, exist_ok=True)
        for line in members:
            fields = _text(line).split("\t")
            if event == "member-leave" and f"{self._namespace}=voter" in fields[-1].split(","):
                with suppress(FileExistsError):
                    files.create(self._path(fields[0]), b"")
            elif event in ("member-join", "member-failed") and fields[0] in self:
                os.unlink(self._path(fields[0]))  # which works on a full disk too
                files.sync(self._state_dir)

    def answer(self, payload: bytes) -> bytes:
        """The answer to the query, whose payload is the name of a node."""
        return YES if _text(payload) in self else NO

    def _path(self, name: str) -> str:
        return file_of(self._state_dir, self._namespace, f"{self._node}/{name}", "left")


def _text(line: bytes) -> str:
    return line.removesuffix(b"\n").decode(errors="surrogateescape")
