"""Keeps a scheduled job on the node that ran it last, by making the other nodes wait for a few seconds.

After a failed run, its node waits instead, and goes last in the queue. Otherwise the node with the earliest
cron or the best priority would keep a job that always fails there.

This is only a preference. The election still decides who runs a slot, so whatever cannot be found out in time
simply ends the wait. But if the voters' queues have used up that time, most nodes of a large cluster go on
waiting until the job has started elsewhere (`core/election/crowd.py`).
"""

from contextlib import closing, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import merged
from polity_cli.core.consensus.places import RoleQueue
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.crowd import give_way_if_busy
from polity_cli.core.election.timing import HEAD_START_S
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.waiters import has_voting_ledger, queue_of
from polity_cli.errors import NoQuorum, NotFounded
from polity_cli.roles.run.slots.cron import cron_zone, latest_slots, time_of
from polity_cli.roles.run.slots.runs import SlotRun, age_s, read_log, slot_runs, with_lease_expiry
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.roles.run.waiting.wait_limit import WaitLimit
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_OTHERS = "the other nodes"
_POLL_S = 1.0
"""How often to read the queue, because nothing announces that a favoured node has joined it.

That node leaves at least two seconds to better priorities (`Seats.await_better_priorities`).
"""


class HeadStart:
    """Delays the first request of one run if another node should have the first chance."""

    def __init__(self, spec: RunSpec, client: Client, stop: Stop, limit: WaitLimit) -> None:
        self._client = client
        self._stop = stop
        self._limit = limit
        self._is_pending = _is_scheduled(spec)
        self.goes_last = False
        """Whether this node's last run has failed, and a node with a worse priority wants the job."""

    def give(self, session: Session, spec: RunSpec, priority: int) -> None:
        """Wait until a favoured node has the role, or has had its chance. Raises SerfError, LedgerError."""
        if not self._is_pending:
            return
        self._is_pending = False
        assert spec.slot is not None
        left_s = min(spec.slot.start_within_s - age_s(spec.slot.name), self._limit.deadline_s - monotonic())
        if left_s <= 0:
            return
        deadline = Deadline(min(HEAD_START_S, left_s / 2))
        with suppress(NoQuorum, NotFounded):
            current, last = _from_ledger(session, spec, deadline) or self._from_quorum(
                session, spec, deadline
            )
            if favoured := _favoured(session, last):
                logger.debug("%s: giving %s a head start", spec.role, favoured)
                outranks_another = self._wait(session, spec, current, priority, deadline)
                self.goes_last = outranks_another and favoured == _OTHERS
        if not deadline.left_s():
            # The news is that the slot is used. A winner needs several more round trips for that.
            give_way_if_busy(session, spec.role, left_s - HEAD_START_S, spec.ends_in)

    def _from_quorum(
        self, session: Session, spec: RunSpec, deadline: Deadline
    ) -> tuple[Tenure, SlotRun | None]:
        """Return the role's tenure, and its last run if that matters. Raises NoQuorum, NotFounded."""
        with self._limit.admitted(session, Caller.OTHER):
            current = session.tenure_of(spec.role, deadline=deadline)
            if not current.slot or not _is_undecided(spec, current):
                return current, None
            runs = slot_runs(read_log(session, spec.role, current, 1, deadline=deadline), current)
            runs = with_lease_expiry(session, spec.role, current, runs, deadline=deadline)
        return current, runs[0].settled_by(current)

    def _wait(
        self, session: Session, spec: RunSpec, before: Tenure, priority: int, deadline: Deadline
    ) -> bool:
        """Wait until the role is won or the deadline passes. Return True if a worse priority asks."""
        with closing(self._client.follow(session.node, [spec.role], self._stop)) as follower:
            while deadline.left_s() and not self._stop.is_set():
                has_changed = follower.wait(min(_POLL_S, deadline.left_s()))
                # Only a run with --wait joins the queue, or has a priority.
                if deadline.left_s() and (has_changed or spec.wait):
                    queue = queue_of(session, spec.role, deadline=deadline)
                    if queue is None or _is_won(spec, before, queue):
                        break
                    if _outranks(priority, queue):
                        return True
        return False


def _is_scheduled(spec: RunSpec) -> bool:
    """Return whether a scheduler has started this command on all nodes at the same time."""
    slot = spec.slot
    if slot is None or not slot.line or spec.is_block:
        return False
    return slot.attempt == 1 and not (slot.is_rerun or slot.is_manual or slot.is_catch_up)


def _is_undecided(spec: RunSpec, current: Tenure) -> bool:
    """Return whether the run may still get its slot. Without --wait, it skips the slot of a held role."""
    return not spec.ends_in(current) and (spec.wait or current.is_vacant)


def _from_ledger(session: Session, spec: RunSpec, deadline: Deadline) -> tuple[Tenure, SlotRun | None] | None:
    """Like `_from_quorum`, but without a message. Returns None unless this node's ledger is up to date.

    The ledger of a node that was down still shows that node's own run as the last one.
    """
    assert spec.slot is not None
    if not has_voting_ledger(session, deadline):
        return None
    current = own_voter.confirmed(session, spec.role)
    if current.has_had(spec.slot.name):
        return current, None
    if not current.is_vacant or not current.has_had(_slot_before(spec.slot)):
        return None
    log = merged([own_voter.history(session, spec.role, 2)], current)
    last = slot_runs(log, current)[0].settled_by(current)
    return (current, last) if last.node and not last.is_in_doubt else None


def _slot_before(slot: Slot) -> str:
    return latest_slots(slot.line, 2, time_of(slot.name).astimezone(cron_zone()))[1]


def _favoured(session: Session, last: SlotRun | None) -> str | None:
    """Describe who is more likely than this node to run the job well, or return None if nobody is."""
    if last is None or last.node is None:
        return None
    if last.node == session.node:
        return None if last.is_good else _OTHERS
    if last.is_good and session.status_of([last.node]).get(last.node) == MemberStatus.ALIVE:
        return last.node
    return None


def _is_won(spec: RunSpec, before: Tenure, queue: RoleQueue) -> bool:
    """Return whether the slot is decided. Before it is used, a run with --wait would still join the queue."""
    has_new_holder = not queue.tenure.is_vacant and queue.tenure.term > before.term
    return spec.ends_in(queue.tenure) or (has_new_holder and not spec.wait)


def _outranks(priority: int, queue: RoleQueue) -> bool:
    return any(priority < place.priority for place in queue.places)
