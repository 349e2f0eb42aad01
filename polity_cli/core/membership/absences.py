"""Records which voters are absent, since when, and whether they are replaceable.

A file next to the ledger has the start of each absence, so that a grace period continues across processes.
Its modification time is the time of the last check. Serf forgets absent nodes after a day or a restart, after
which only the voters know who left (`voter/departures.py`). After a partition, Serf may wrongly
report that a failed node has left. Such a voter is removed, and is added again when it returns.

A node is *replaceable* if it was started with `polity agent --vote`, so that a spare may take its place when
it is gone. Its Serf tag for that appears as `Node.auto`. All other voters are *permanent*.
"""

import json
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.lost_majority import replaceable_in
from polity_cli.core.config.paths import file_of
from polity_cli.core.membership.policy import STEADY_AFTER_S, Absence
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.departures import Departures
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system import files

_MAX_CHECK_GAP_S = 300.0
"""After this long without a check, grace periods restart: the cluster may be starting node by node."""


class Absences(NamedTuple):
    """Nodes that have left or failed: name, status, and when that was first seen, in Unix time.

    A node that has returned stays for `STEADY_AFTER_S`, with the status "alive".
    """

    seen: tuple[tuple[str, str, float], ...] = ()

    @property
    def left(self) -> frozenset[str]:
        return frozenset(node for node, status, _ in self.seen if status == MemberStatus.LEFT)

    def after(self, pause_s: float) -> Absences:
        """Return the absences that still count if the last check was `pause_s` seconds ago.

        After a long gap, the timers of the nodes that have left restart. An orderly shutdown of the whole
        cluster makes nodes leave, and they must not be removed while it starts again.
        """
        if abs(pause_s) <= _MAX_CHECK_GAP_S:
            return self
        return Absences(tuple(absence for absence in self.seen if absence[1] != MemberStatus.LEFT))

    def updated(self, nodes: Iterable[Node], now_s: float) -> Absences:
        """Return the absences according to the current status of these nodes."""
        before = {(node, status): since for node, status, since in self.seen}
        known = {node for node, _ in before}
        seen = []
        for node in nodes:
            # If the clock was set back, the time restarts now. Otherwise a grace period would last too long.
            since = min(now_s, before.get((node.name, node.status), now_s))
            is_back = node.status == MemberStatus.ALIVE and node.name in known
            is_gone = node.status in (MemberStatus.LEFT, MemberStatus.FAILED)
            if is_gone or (is_back and now_s - since < STEADY_AFTER_S):
                seen.append((node.name, node.status, since))
        return Absences(tuple(sorted(seen)))

    def at(self, now_s: float) -> dict[str, Absence]:
        """Return how long each node has been absent."""
        return {
            node: Absence(status, now_s - since)
            for node, status, since in self.seen
            if status != MemberStatus.ALIVE
        }

    def returned(self, now_s: float) -> dict[str, float]:
        """Return how long each node that was absent recently has been back."""
        return {node: now_s - since for node, status, since in self.seen if status == MemberStatus.ALIVE}


class VoterMemory:
    """Adds what `node` remembers about the voters to Serf's member list. It ignores write errors."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._departures = Departures(state_dir, namespace, node)
        self._replaceable = ReplaceableVoters(state_dir, namespace, node)
        self._absences_path = file_of(state_dir, namespace, node, "absences")

    def with_forgotten(self, members: Iterable[Node], voters: Collection[str]) -> list[Node]:
        """Return the members and the voters that Serf has forgotten, and record which voters have left.

        A forgotten voter that this node did not see leave counts as failed, because it may be partitioned.
        """
        nodes = {node.name: node for node in members}
        for name in voters:
            if name in nodes:
                with suppress(OSError):
                    self._departures.see(name, nodes[name].status)
            else:
                status = MemberStatus.LEFT if name in self._departures else MemberStatus.FAILED
                nodes[name] = Node(name, status, True)
        return list(nodes.values())

    def replaceable(
        self, members: Collection[Node], voters: Collection[str], reported: Collection[str] = ()
    ) -> frozenset[str]:
        """Return the replaceable nodes, and record those that are voters.

        A node without any tag keeps its last known state, because Serf drops the tags when it restarts.
        `reported` are voters that other nodes remember as replaceable.
        """
        remembered = self._replaceable.read()
        replaceable = replaceable_in(members, remembered.union(reported).intersection(voters))
        listed = replaceable.intersection(voters)
        if listed != remembered:
            with suppress(OSError):
                self._replaceable.write(listed)
                for name in remembered.difference(voters):  # these names are rarely used again
                    self._departures.forget(name)
        return frozenset(replaceable)

    def absences(self, members: Iterable[Node], voters: Collection[str], now_s: float) -> Absences:
        """Return and record the current absences."""
        known = self._read_absences(now_s)
        absences = known.updated(self.with_forgotten(members, voters), now_s)
        if absences != known:
            with suppress(OSError):
                files.replace(self._absences_path, json.dumps(absences.seen).encode(), 0o644)
        with suppress(OSError):
            os.utime(self._absences_path, (now_s, now_s))
        return absences

    def _read_absences(self, now_s: float) -> Absences:
        try:
            with open(self._absences_path, encoding="utf-8") as file:
                seen = Absences(tuple((str(n), str(s), float(at)) for n, s, at in json.load(file)))
                return seen.after(now_s - os.fstat(file.fileno()).st_mtime)
        except OSError, ValueError, TypeError:
            return Absences()  # all absences then start now
