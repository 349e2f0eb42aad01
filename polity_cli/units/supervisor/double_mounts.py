"""Finds out whether this node had a disk mounted while another node worked under the lock.

That happens to a paused machine, after a wrong `unblock`, and by a `mount` on a standby. No stop waits for
this, so the disk may be unmounted before the voters answer. They are asked before the lock is given back.
"""

from contextlib import suppress
from math import inf

from polity_cli.client.session import Session
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import PolityError
from polity_cli.run.job import CLOCKS_DIFFER, QUERY_TIMEOUT_S
from polity_cli.run.reporter import Reporter
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.supervisor.node import NodeParts
from polity_cli.units.supervisor.rules.decision import RETRY_S
from polity_cli.units.supervisor.rules.facts import LeaseFacts
from polity_cli.wire.fence import Fence

_FENCES = (Fence.WATCHDOG, Fence.MANUAL)
"""They promise a single mount, but the storage does not enforce it."""
_RECENT_S = 30.0
"""Covers the stop of the layers below a mount, and a query. A needless check is the smaller harm."""


def suspect_until_s(mounted_s: float, lock: LeaseFacts | None) -> float:
    """Return until when another node's lease shows a double mount of a disk last seen here at `mounted_s`."""
    if lock is None:
        return mounted_s + _RECENT_S
    confirmed_s = lock.deadline_s - lock.bounds.grace_s
    lapses_s = confirmed_s + lock.bounds.lease_s / CLOCKS_DIFFER
    if mounted_s < confirmed_s:
        return -inf
    if mounted_s < lapses_s:
        return lapses_s  # a successor before then shows that this node's clock has stood still
    return mounted_s + _RECENT_S


class DoubleMounts:
    """The methods wait for the voters. `lock` is the one under which the disk was mounted, if any."""

    def __init__(self, node: NodeParts, reporter: Reporter) -> None:
        self._node = node
        self._reporter = reporter
        self._judged_s = -inf
        self._is_reported = False

    def watch(self, lock: LeaseFacts | None, stop: Stop) -> None:
        """Keep checking during a stop without a valid lock, which a busy mount may block for long."""
        self._check(lock, stop)
        while not stop.wait(RETRY_S):
            self._check(lock, stop)

    def conclude(self, lock: LeaseFacts | None) -> None:
        """Check once more after a stop. From then on, another node may rightly start at any time."""
        self._check(lock, Stop())
        self._judged_s = self._node.group.mounted_s
        self._is_reported = False

    def _check(self, lock: LeaseFacts | None, stop: Stop) -> None:
        node = self._node
        if self._is_reported or not self._is_suspect(lock):
            return
        other = None
        with suppress(PolityError), node.client.session(stop, QUERY_TIMEOUT_S) as session:
            other = _other_node_at_work(session, lock_of(node.job.role), lock)
        if other is not None and self._is_suspect(lock):
            text = (
                "%s: the disk was mounted here while the service was active on %s, so its file system may "
                "be damaged"
            )
            logger.error(text, node.job.role, other)
            self._reporter.describe(mounted_beside=other)
            self._is_reported = True

    def _is_suspect(self, lock: LeaseFacts | None) -> bool:
        mounted_s = self._node.group.mounted_s
        if self._node.definition.fence not in _FENCES or mounted_s <= self._judged_s:
            return False
        return boottime_s() < suspect_until_s(mounted_s, lock)


def _other_node_at_work(session: Session, name: str, lock: LeaseFacts | None) -> str | None:
    """Go by the leases, because the winner of a lock records one only when it starts. Raises PolityError."""
    deadline = Deadline(QUERY_TIMEOUT_S)
    latest = max(session.leases(name, deadline=deadline), key=lambda lease: lease.term)
    if latest.node == session.node:
        return None
    if lock is not None:
        return latest.node if latest.term > lock.tenure.term else None
    return latest.node if latest.node == session.tenure_of(name, deadline=deadline).holder else None
