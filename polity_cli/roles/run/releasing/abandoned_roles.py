"""Releases the roles that killed processes on this node still hold, or may still win.

If the run had `--keep-on-failure`, the node keeps the role instead, and records a halt (`run/halts.py`). It
also keeps the role while processes of the command remain, and then prevents the failover of a plain lock.
"""

import os
from collections.abc import Container
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.endings import LEFT_HELD
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import SURVIVORS, Tenure
from polity_cli.core.operations.holder_kinds import was_moved_on_request
from polity_cli.core.wire.report import Halt
from polity_cli.errors import Busy, NoQuorum, NotFounded, OutcomeUnknown, PolityError
from polity_cli.roles.run.halts import WHY_ABANDONED
from polity_cli.roles.run.handover import has_other_local_run
from polity_cli.roles.run.held_role import check_released
from polity_cli.roles.run.reasons import SURVIVORS_REMAIN, ended_with
from polity_cli.roles.run.releasing.survivors import kill_survivors
from polity_cli.roles.run.run_locks import RunLock, RunRecord, orphans
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.log import logger, occurrence
from polity_cli.system.processes import describe, of_environment, refuses_signals, variable_of
from polity_cli.system.stop import Stop

_CHECK_INTERVAL_S = 1.0
_RELEASE_DELAY_S = 15.0
"""The delay before releasing a killed run's role.

It is long enough for a service manager to restart the run, which then releases the role itself.
"""
_FIRST_RETRY_S = 1.0
_LONGEST_RETRY_S = 10.0
"""The maximum retry delay. It is short so that standbys do not wait long after an outage."""


class _ReleaseAttempts(NamedTuple):
    """How often the agent has tried to release a role, and when it will try next."""

    made: int
    next_s: float
    survivors: frozenset[int] = frozenset()
    """The processes that prevented the release when the agent last looked."""


class AbandonedRoles:
    """Determines which abandoned roles the agent should release now.

    A command's role is released only after `delay_s`. A run that is restarted in that time may be able to
    prove that the command has exited (see `clear`), and then does not have to wait for the lease.
    """

    def __init__(self, settings: Settings, node: str, delay_s: float) -> None:
        self._state_location = settings.state_dir, settings.namespace, node
        self._delay_s = delay_s
        self._attempts: dict[RunRecord | None, _ReleaseAttempts] = {}
        """Keyed by the content of each abandoned run file."""

    def due(self) -> set[str]:
        """Return the roles to release now, and count an attempt for each. Raises OSError.

        The survivors of a newly found run are killed at once, because its lease is running out. That needs
        neither Serf nor a quorum.
        """
        earlier = self._attempts
        self._attempts = {}
        roles = set()
        for role, _, lock in orphans(*self._state_location):
            record = lock.record()
            is_urgent = record and (record.is_block or record.is_lent or record.exit_code is not None)
            is_urgent = is_urgent or (record and record.halts and record.is_idle)
            delay_s = 0.0 if is_urgent else self._delay_s
            attempts = earlier.get(record, _ReleaseAttempts(0, monotonic() + delay_s))
            is_due = monotonic() >= attempts.next_s
            if record is not None and (is_due or record not in earlier):
                attempts = attempts._replace(survivors=self._stop_survivors(record, attempts.survivors))
                if attempts.survivors and record.is_plain_lock:
                    is_due = True  # `_prevent_take_over` must come before the end of the lease
            if is_due:
                roles.add(role)
                made = attempts.made + 1
                attempts = attempts._replace(
                    made=made, next_s=monotonic() + backoff_s(made, _FIRST_RETRY_S, _LONGEST_RETRY_S)
                )
            self._attempts[record] = attempts
        return roles

    def _stop_survivors(self, record: RunRecord, earlier: frozenset[int]) -> frozenset[int]:
        """Return the processes that could not be stopped, and log them unless an `earlier` one remains."""
        survivors = kill_survivors(record)
        if survivors and earlier.isdisjoint(survivors):
            logger.warning(
                "the `polity run` of %s was killed, and these processes may belong to its command: %s. This "
                "node keeps the role until they exit%s. To stop them, run `%s`",
                record.role,
                describe(survivors),
                "" if record.is_plain_lock else ", but another node can take it over",
                _kill_command(survivors),
            )
        return frozenset(survivors)


def _kill_command(pids: list[int]) -> str:
    sudo = "sudo " if any(map(refuses_signals, pids)) else ""
    return f"{sudo}kill {' '.join(map(str, pids))}"


def keep_releasing(client: Client, node: str, stop: Stop) -> None:
    """Release the roles of killed runs until `stop` is set. The agent runs this in a thread."""
    delay_s = min(client.settings.reconcile.tend_every_s or _RELEASE_DELAY_S, _RELEASE_DELAY_S)
    abandoned = AbandonedRoles(client.settings, node, delay_s)
    failures = 0
    while not stop.wait(_CHECK_INTERVAL_S):
        try:
            if roles := abandoned.due():
                logger.debug(
                    "%s: releasing, because the process that held it has exited", ", ".join(sorted(roles))
                )
                with client.session(stop) as session:
                    release_abandoned(session, client.settings, roles)
                failures = 0
        except NotFounded:
            continue
        except (PolityError, OSError) as error:
            failures += 1
            logger.warning(
                "cannot release the role of a process that was killed; trying again later: %s",
                error,
                extra=occurrence(failures),
            )


def release_abandoned(session: Session, settings: Settings, roles: Container[str] | None = None) -> None:
    """Release the given `roles` of killed runs, or all of them. Raises PolityError."""
    for role, _, lock in orphans(settings.state_dir, settings.namespace, session.node):
        record = lock.record()
        if record is None or (roles is not None and role not in roles):
            continue
        if survivors := kill_survivors(record):
            logger.debug("%s: not releasing, because a killed holder has left %s", role, describe(survivors))
            with suppress(NoQuorum, OutcomeUnknown), session.ignoring_other_clusters():  # retried later
                _prevent_take_over(session, record, Deadline(QUERY_TIMEOUT_S))
            continue
        try:
            with session.ignoring_other_clusters():
                if record.halts:
                    _halt(session, lock, record, Deadline(QUERY_TIMEOUT_S), has_ended=record.is_idle)
                    continue
                was_held = _recall(session, record, Deadline(QUERY_TIMEOUT_S))
        except NoQuorum, OutcomeUnknown:
            continue  # the next check retries
        lock.clear()
        if was_held:
            logger.info("released %s, which was left held by an earlier process on %s", role, session.node)


def _prevent_take_over(session: Session, record: RunRecord, deadline: Deadline) -> None:
    """Replace the term of a killed plain lock with one that no lock takes over. Raises PolityError.

    The run file keeps the earlier term, from which `_is_left_by_run` recognises the new one.
    """
    if not (record.is_plain_lock and record.term):
        return
    held = session.tenure_of(record.role, deadline=deadline)
    if held.kind.expires and (held.holder, held.term) == (session.node, record.term):
        session.transfer(
            record.role,
            session.node,
            holder=session.node,
            term=held.term,
            deadline=deadline,
            anew=True,
            mark=SURVIVORS,
            reason=SURVIVORS_REMAIN,
        )


def clear(session: Session, lock: RunLock, deadline: Deadline) -> int:
    """Release the role that is recorded in the run file, and empty the file. Raises PolityError.

    A run calls this before an election, to clean up after an earlier run, and when it abandons an election
    with an unknown outcome. Otherwise that election could still win later, or the role could be marked as
    released while the next command is already running.

    Returns the term up to which all of the role's commands on this node are known to have exited.
    """
    record = lock.record()
    if record is None:
        return 0
    if survivors := kill_survivors(record):
        raise Busy(
            f"an earlier holder of {record.role} was killed, but processes that may belong to it are still "
            f"running on {session.node}: {describe(survivors)}",
            hint=f"wait for them to finish, or stop them with `{_kill_command(survivors)}`",
        )
    has_ended = False
    with suppress(NotFounded):
        if record.halts:
            can_search = _can_search_for_command(lock, record)
            is_gone = can_search and not _may_have_processes(session, record, deadline)
            _halt(session, lock, record, deadline, has_ended=record.is_idle or is_gone)
            return 0
        _recall(session, record, deadline)
        has_ended = _is_ended_block(session, record, deadline)
    if _can_search_for_command(lock, record):  # never for a block
        has_ended = not _may_have_processes(session, record, deadline)
    lock.clear()
    return record.term if has_ended else 0


def _halt(session: Session, lock: RunLock, record: RunRecord, deadline: Deadline, *, has_ended: bool) -> None:
    """Replace a dead run's record with a halt, or clear it if the role has moved on. Raises PolityError."""
    if has_ended and record.free_in:  # without it, the command had not started, and an earlier one may run
        session.leases.note_end(record.role, record.term, record.free_in)
    # Term 0 recalls nothing, but settles a pending transfer, with which a repetition starts its term.
    outcome = session.recall(record.role, holder=session.node, term=0, deadline=deadline, final=True)
    check_released(session, record.role, outcome)
    current = outcome.tenure
    assert current is not None
    is_same_tenure = (current.holder, current.term) == (session.node, record.term)
    if is_same_tenure or _is_left_by_run(session, record, current, deadline):
        lock.note_halt(Halt(record.role, current.term, WHY_ABANDONED))
    else:
        lock.clear()


def _may_have_processes(session: Session, record: RunRecord, deadline: Deadline) -> bool:
    """Return whether any process on this node may still be working under the record's role.

    Processes from earlier terms, such as a spared daemon, do not count if the killed
    run had recorded a lease. It did that only after it had waited for all earlier commands
    (`run/handover.py`).
    """
    pids = of_environment(f"POLITY_ROLE={record.role}", f"POLITY_NODE={session.node}")
    if not pids:
        return False
    terms = [variable_of(pid, "POLITY_TERM") or "" for pid in pids]
    if all(term.isdecimal() and int(term) < record.term for term in terms):
        with suppress(NotFounded):
            leases = session.leases.latest(record.role, deadline=deadline)
            return not any((lease.node, lease.term) == (session.node, record.term) for lease in leases)
    return True


def _can_search_for_command(lock: RunLock, record: RunRecord) -> bool:
    """Return whether a search by environment variables would find all processes of the earlier command.

    Only root can read the environment of all processes, and another user's command may have called sudo(8),
    which removes these variables. A run that borrows the run file may be in a container, and a block has no
    such variables. On a terminal, even a direct child that has cleared its environment outlives polity.
    """
    are_both_root = os.geteuid() == 0 and os.fstat(lock.fd).st_uid == 0
    return are_both_root and not (lock.is_lent or record.is_lent or record.is_block or record.is_on_terminal)


def _is_ended_block(session: Session, record: RunRecord, deadline: Deadline) -> bool:
    """Return whether the free lock proves that no work runs in the record's term, or in an earlier term."""
    if not record.free_in or not record.term:
        return False
    # Terms of different clusters are unrelated.
    return record.free_in == session.voter_list(deadline=deadline).polity


def _recall(session: Session, record: RunRecord, deadline: Deadline) -> bool:
    """Recall the role if this node holds it because of the recorded run. Return whether it did.

    The recall is final, so that a pending election cannot win the role later, when nothing would release it.
    """
    released = _is_ended_block(session, record, deadline)
    if released:  # the role may have moved on, to a holder that waits for this block
        session.leases.note_end(record.role, record.term, record.free_in)
    recall = partial(
        session.recall,
        record.role,
        holder=session.node,
        deadline=deadline,
        final=True,
        exit_code=record.exit_code,
        reason=LEFT_HELD if record.exit_code is None else ended_with(record.exit_code),
    )
    outcome = recall(term=record.term, released=released)  # term 0 recalls nothing, but is just as final
    current = outcome.tenure
    if current is not None and _is_left_by_run(session, record, current, deadline):
        # It does not count as released: its command may still run, or lost voters knew a later holder.
        outcome = recall(term=current.term)
    check_released(session, record.role, outcome)
    return outcome.verdict is Verdict.RECALLED


def _is_left_by_run(session: Session, record: RunRecord, current: Tenure, deadline: Deadline) -> bool:
    """Return whether `current` belongs to the recorded run, although the record does not have its term."""
    if current.holder != session.node:
        return False
    if record.term:
        is_kept_for_survivors = current.has_survivors and current.term == record.term + 2
        return is_kept_for_survivors or current.is_rescued_from(record.term)
    # The record may date from before a boot, and the role may have been moved here since.
    if current.is_pinned:  # the request for a disk pin
        return False
    was_moved = was_moved_on_request(session, record.role, current, deadline)
    # A pinned service takes its role back with a transfer that looks the same, but it records a lease.
    return not was_moved or has_other_local_run(session, record.role, current, deadline)
