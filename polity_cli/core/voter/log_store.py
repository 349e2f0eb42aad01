"""Serves a ledger's logs to new voters, and remembers whether this voter has copied the others' logs.

A file next to the ledger names the epoch of the last copy. If it is lost, the copy is only repeated.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.consensus import log_copy
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import voter_list_codec
from polity_cli.core.wire.log_pages import LogPage
from polity_cli.system import files

FILE_KIND = "logs-copied"
PAGE_ENTRIES = 500
"""A page ends after about this many entries. Saving it holds the write lock for a few milliseconds."""


class PendingCopy(NamedTuple):
    """A copy that a voter has yet to make. `lists` has the voter lists since it became due, oldest first."""

    voter: bytes
    voter_list: VoterList
    lists: list[VoterList]


class LogStore:
    """The logs in a ledger, and the file at `path`. Every method may raise LedgerError."""

    def __init__(self, ledger: Ledger, path: str) -> None:
        self._ledger = ledger
        self._path = path

    def save(self, cluster_id: bytes, logs: Mapping[str, Sequence[HistoryEntry]]) -> None:
        """Add logs that were copied from the voters of the cluster with the ID `cluster_id`."""
        self._ledger.add_history(cluster_id, logs)

    def page(self, after: str) -> LogPage:
        """Return the logs of the next roles after a name."""
        is_complete = self._is_complete()
        logs: dict[str, list[HistoryEntry]] = {}
        count = 0
        while count < PAGE_ENTRIES:
            role = self._ledger.next_logged_role(after)
            if role is None:
                return LogPage(logs, False, is_complete)
            logs[role] = log_copy.worth_copying(self._ledger.history(role, MAX_TERM, -1))
            count += len(logs[role])
            after = role
        return LogPage(logs, True, is_complete)

    def pending(self) -> PendingCopy | None:
        """Return the copy that this voter has to make, or None."""
        me = self._ledger.me()
        data = self._ledger.record(me.digest)
        if data is None:
            return None
        voter_list = voter_list_codec.decode_record(data)
        copied_epoch = self._copied_epoch(me.polity, me.voter)
        if voter_list.goal.node_of(me.voter) is None or copied_epoch >= me.epoch:
            return None
        lists = self._voter_lists(me)
        gap = log_copy.last_gap([voter_list, *lists], me.voter)
        if gap <= copied_epoch:
            return None
        lists.sort(key=lambda record: record.epoch)
        return PendingCopy(me.voter, voter_list, [record for record in lists if record.epoch >= gap])

    def mark_done(self, copy: PendingCopy) -> None:
        """Record that a copy is complete. Raises OSError."""
        line = f"{copy.voter_list.polity.hex()} {copy.voter.hex()} {copy.voter_list.epoch}\n"
        files.replace(self._path, line.encode(), 0o644)

    def last_copy(self) -> str:
        """Return a text that changes with each completed copy."""
        with suppress(OSError), open(self._path, encoding="ascii", errors="replace") as file:
            return file.read()
        return ""

    def _is_complete(self) -> bool:
        """Return whether this node is or was a voter, and has made every copy that it needed as one."""
        me = self._ledger.me()
        lists = [record for record in self._voter_lists(me) if record.goal.node_of(me.voter)]
        return bool(lists) and log_copy.last_gap(lists, me.voter) <= self._copied_epoch(me.polity, me.voter)

    def _voter_lists(self, me: VoterIdentity) -> list[VoterList]:
        stored = map(voter_list_codec.decode_record, self._ledger.all_records())
        return [record for record in stored if record.polity == me.polity and record.epoch <= me.epoch]

    def _copied_epoch(self, cluster_id: bytes, voter: bytes) -> int:
        owner, _, epoch = self.last_copy().strip().rpartition(" ")
        return int(epoch) if owner == f"{cluster_id.hex()} {voter.hex()}" and epoch.isdigit() else 0
