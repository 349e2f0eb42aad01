"""Detects that this node had a disk mounted while another node was running the service.

This can happen when a virtual machine is paused, after a mistaken `unblock`, or when someone mounts the disk
on a standby. A stop never waits for this check, so the disk may be unmounted before the voters reply. They
are queried before the work lock is released.
"""

from contextlib import suppress
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import PolityError
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, QUERY_TIMEOUT_S
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import RETRY_S
from polity_cli.services.units.supervisor.rules.facts import LeaseFacts
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_FENCES = (Fence.WATCHDOG, Fence.MANUAL)
"""The fences that promise a single mount without the storage enforcing it."""
_RECENT_S = 30.0
"""Allows for stopping the layers under a mount, plus a query. A false alarm is better than missed damage."""


def suspect_until_s(mounted_s: float, lock: LeaseFacts | None) -> float:
    """Return the time until which another node's lease indicates a double mount.

    `mounted_s` is when the disk was last seen mounted on this node.
    """
    if lock is None:
        return mounted_s + _RECENT_S
    confirmed_s = lock.deadline_s - lock.bounds.grace_s
    expires_s = confirmed_s + lock.bounds.lease_s / MAX_CLOCK_RATE_RATIO
    if mounted_s < confirmed_s:
        return -inf
    if mounted_s < expires_s:
        return expires_s  # an earlier successor means that this node's clock was paused
    return mounted_s + _RECENT_S


class DoubleMounts:
    """Checks for double mounts by querying the voters. `lock` is the lock that covered the mount, if any."""

    def __init__(self, node: NodeParts, reporter: Reporter) -> None:
        self._node = node
        self._reporter = reporter
        self._evaluated_s = -inf
        self._is_reported = False

    def watch(self, lock: LeaseFacts | None, stop: Stop) -> None:
        """Keep checking during a stop without a valid lock, since a busy mount can delay it indefinitely."""
        self._check(lock, stop)
        while not stop.wait(RETRY_S):
            self._check(lock, stop)

    def conclude(self, lock: LeaseFacts | None) -> None:
        """Check once more after a stop. From then on, another node may rightly start at any time."""
        self._check(lock, Stop())
        self._evaluated_s = self._node.group.mounted_s
        self._is_reported = False

    def _check(self, lock: LeaseFacts | None, stop: Stop) -> None:
        node = self._node
        if self._is_reported or not self._is_suspect(lock):
            return
        other = None
        with suppress(PolityError), node.client.session(stop, QUERY_TIMEOUT_S) as session:
            other = _other_active_node(session, lock_of(node.spec.role), lock)
        if other is not None and self._is_suspect(lock):
            text = (
                "%s: the disk was mounted here while the service was active on %s, so its file system may "
                "be damaged"
            )
            logger.error(text, node.spec.role, other)
            self._reporter.describe(mounted_beside=other)
            self._is_reported = True

    def _is_suspect(self, lock: LeaseFacts | None) -> bool:
        mounted_s = self._node.group.mounted_s
        if self._node.definition.fence not in _FENCES or mounted_s <= self._evaluated_s:
            return False
        return boottime_s() < suspect_until_s(mounted_s, lock)


def _other_active_node(session: Session, name: str, lock: LeaseFacts | None) -> str | None:
    """Return another node that has started the service, or None. Raises PolityError.

    This uses the leases, because a node that wins the lock records a lease only when it starts.
    """
    deadline = Deadline(QUERY_TIMEOUT_S)
    latest = max(session.leases.latest(name, deadline=deadline), key=lambda lease: lease.term)
    if latest.node == session.node:
        return None
    if lock is not None:
        return latest.node if latest.term > lock.tenure.term else None
    return latest.node if latest.node == session.tenure_of(name, deadline=deadline).holder else None
