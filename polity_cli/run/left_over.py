"""Gives back the roles that killed runs on this node still hold, or may still win."""

import os
from collections.abc import Container
from contextlib import suppress
from time import monotonic
from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.operation import Verdict
from polity_cli.errors import NoQuorum, NotFounded, OutcomeUnknown
from polity_cli.run.held_role import check_given_back
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.reasons import LEFT_HELD
from polity_cli.run.run_locks import RunLock, RunRecord, orphans
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.log import logger
from polity_cli.system.processes import of_environment

_FIRST_RETRY_S = 1.0
_LONGEST_RETRY_S = 10.0
"""The agent looks once a second, and a waiter on another node should not wait long after an outage."""


class _GiveBackAttempts(NamedTuple):
    """How often the agent has tried to give a role back, and when it tries next."""

    made: int
    next_s: float


class AbandonedRoles:
    """Tells an agent which roles to give back now.

    The role of a command waits for `delay_s`. A run that is restarted meanwhile may find that the command has
    ended (see `clear`), and then need not wait for the lease.
    """

    def __init__(self, settings: Settings, node: str, delay_s: float) -> None:
        self._place = settings.state_dir, settings.namespace, node
        self._delay_s = delay_s
        self._attempts: dict[RunRecord | None, _GiveBackAttempts] = {}
        """By the content of each file that a killed run has left."""

    def due(self) -> set[str]:
        """Return the roles to give back now, and count that as an attempt for each. Raises OSError."""
        earlier = self._attempts
        self._attempts = {}
        roles = set()
        for role, _, lock in orphans(*self._place):
            record = lock.record()
            delay_s = 0.0 if record and (record.is_block or record.is_lent) else self._delay_s
            attempts = earlier.get(record, _GiveBackAttempts(0, monotonic() + delay_s))
            if monotonic() >= attempts.next_s:
                roles.add(role)
                made = attempts.made + 1
                attempts = _GiveBackAttempts(
                    made, monotonic() + backoff_s(made, _FIRST_RETRY_S, _LONGEST_RETRY_S)
                )
            self._attempts[record] = attempts
        return roles


def give_back(session: Session, settings: Settings, roles: Container[str] | None = None) -> None:
    """Give back the `roles` of killed runs, or all of them, for an agent or a hook. Raises PolityError."""
    for role, _, lock in orphans(settings.state_dir, settings.namespace, session.node):
        record = lock.record()
        if record is None or (roles is not None and role not in roles):
            continue
        try:
            with session.ignoring_other_polities():
                was_held = _recall(session, record, Deadline(QUERY_TIMEOUT_S))
        except (NoQuorum, OutcomeUnknown):
            continue  # the next check retries
        lock.clear()
        if was_held:
            logger.info("released %s, which was left held by an earlier process on %s", role, session.node)


def clear(session: Session, lock: RunLock, deadline: Deadline) -> int:
    """Give back the role that the run file names, and empty the file. Raises PolityError.

    A run calls this before it stands, for an earlier run, and when it abandons an election of its own that is
    in doubt. Otherwise that election could win the role later, or the role could be given back as released
    while the next command already runs.

    Returns the term up to which all commands of the role have ended on this node, as far as that is known.
    """
    record = lock.record()
    if record is None:
        return 0
    has_ended = False
    with suppress(NotFounded):
        _recall(session, record, deadline)
        has_ended = _is_ended_block(session, record, deadline)
    if _can_search_for_command(lock, record):  # never for a block
        has_ended = not of_environment(f"POLITY_ROLE={record.role}", f"POLITY_NODE={session.node}")
    lock.clear()
    return record.term if has_ended else 0


def _can_search_for_command(lock: RunLock, record: RunRecord) -> bool:
    """Say whether a search for the variables of a run would find all processes of the earlier command.

    Only root can read the environment of all processes. And the command of another user may have called
    sudo(8), which removes these variables. A run that borrows the file may be in a container, and a block
    has no such variables.
    """
    are_both_roots = os.geteuid() == 0 and os.fstat(lock.fd).st_uid == 0
    return are_both_roots and not (lock.is_lent or record.is_lent or record.is_block)


def _is_ended_block(session: Session, record: RunRecord, deadline: Deadline) -> bool:
    """Say whether the free lock proves that no work runs in the record's term, or in an earlier term."""
    if not record.free_in or not record.term:
        return False
    return record.free_in == session.electorate(deadline=deadline).polity  # each polity counts its own terms


def _recall(session: Session, record: RunRecord, deadline: Deadline) -> bool:
    """Recall a role that this node may hold in the record's term, or in any if that is 0. False if not.

    The recall is final: an election in doubt must not win the role later, when nothing gives it back.
    """
    released = _is_ended_block(session, record, deadline)
    if released:  # the role may have moved on, to a holder that waits for this block
        session.note_end(record.role, record.term, record.free_in)
    outcome = session.recall(
        record.role,
        holder=session.node,
        term=record.term or None,
        deadline=deadline,
        final=True,
        released=released,
        reason=LEFT_HELD,
    )
    check_given_back(session, record.role, outcome)
    return outcome.verdict is Verdict.RECALLED
