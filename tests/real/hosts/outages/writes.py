"""Checks the writes of the servers and jobs in `workload.py`. This module does no I/O.

W1  Every successful write is on the disk that it was meant for, and not below a missing mount.
W2  Once another node has written to the shared disk, a process of the previous node writes no more.
W3  The database does not write during a restore or a cold backup.
W4  In a planned stop, including a shutdown of all nodes, a server completes its final save.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from tests.real.hosts.outages.view import COLD
from tests.real.hosts.outages.workload import SHARED

_NEED_STOPPED_SERVER = (COLD, "restore")


class Write(NamedTuple):
    """One line of the journal. `run` identifies the process, or the restore, that wrote the record."""

    node: str
    writer: str
    run: str
    record: str
    disk: str
    kind: str = "data"


class WriteChecker:
    """Compares the journal with the contents of the disks, a portion at a time."""

    def __init__(self) -> None:
        self.count = 0
        self.latest_runs: dict[tuple[str, str], str] = {}
        """The run that wrote last, by node and writer."""
        self._locations: dict[str, str] = {}
        """The disk of each record that the journal has not listed yet."""
        self._saved_runs: set[str] = set()
        self._shared_disk_node = ""
        self._shared_disk_runs: set[str] = set()
        self._replaced_runs: set[str] = set()
        self._latest_server_write: dict[str, int] = {}
        """The position in the journal, by disk."""
        self._first_write: dict[str, int] = {}
        """The position in the journal, by run."""

    def check(self, writes: Iterable[Write], records: Mapping[str, Iterable[str]]) -> list[str]:
        """Return the findings for new `writes`. The new `records` of each disk must be read after them."""
        for disk, found in records.items():
            self._locations.update(dict.fromkeys(found, disk))
        findings = set()
        for write in writes:
            self.count += 1
            self.latest_runs[write.node, write.writer] = write.run
            if write.kind == "final":
                self._saved_runs.add(write.run)
            findings.update(self._check_location(write))
            findings.update(self._check_single_node(write))
            findings.update(self._check_server_stopped(write))
        return sorted(findings)

    def check_saved(self, runs: Mapping[tuple[str, str], str]) -> Iterator[str]:
        """Check a part of an earlier `latest_runs`: the servers that have had a planned stop since."""
        for (node, writer), run in runs.items():
            if run not in self._saved_runs:
                yield f"W4: {writer} on {node} was killed before it had saved its data"

    def _check_location(self, write: Write) -> Iterator[str]:
        actual = self._locations.pop(write.record, None)
        if actual != write.disk:
            places = f"{_describe(actual)} instead of {_describe(write.disk)}"
            yield f"W1: a write of {write.writer} on {write.node} is on {places}"

    def _check_single_node(self, write: Write) -> Iterator[str]:
        if write.disk != SHARED:
            return
        if write.run in self._replaced_runs:
            yield f"W2: {write.writer} on {write.node} kept writing after another node took over the disk"
            return
        if write.node != self._shared_disk_node:
            self._replaced_runs |= self._shared_disk_runs
            self._shared_disk_runs = set()
            self._shared_disk_node = write.node
        self._shared_disk_runs.add(write.run)

    def _check_server_stopped(self, write: Write) -> Iterator[str]:
        if write.writer == "db":
            self._latest_server_write[write.disk] = self.count
        elif write.writer in _NEED_STOPPED_SERVER:
            first = self._first_write.setdefault(write.run, self.count)
            if self._latest_server_write.get(write.disk, 0) > first:
                task = "cold backup" if write.writer == COLD else "restore"
                yield f"W3: db wrote to {_describe(write.disk)} during a {task} on {write.node}"


def _describe(disk: str | None) -> str:
    if disk is None:
        return "no disk"
    return "the shared disk" if disk == SHARED else f"the root disk of {disk}"
