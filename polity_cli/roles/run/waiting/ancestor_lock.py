"""Detects that a process is waiting for a lock that one of its own ancestors holds.

The ancestor usually waits for this process, so neither would ever finish, and the role would be unavailable
to the whole cluster.

A process waits as usual if it has a time limit, has called `setsid`, or is no longer a descendant of the
command. So does a Python standby, or a worker from `fork` or `multiprocessing`, if its parent has a `hold`.
"""

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.errors import Busy
from polity_cli.hints import Hint
from polity_cli.roles.run.run_locks import is_locked_by
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.waiting.queue import own_address
from polity_cli.roles.run.waiting.seats import SeatState
from polity_cli.system.clock import Deadline
from polity_cli.system.process_stat import ancestors, stat_field
from polity_cli.system.processes import children

GRACE_S = 20.0
"""How long an ancestor may keep the lock. A script may start its successor with `&`, and then exit."""
_ADVICE = "locks are not re-entrant: remove the inner lock or give it another name. To wait anyway, "
_FORKED_WITHOUT_EXEC = 0x40
"""The kernel's flag PF_FORKNOEXEC."""

_deadlocked_terms: dict[str, list[int]] = {}
"""By role, the terms for which this process has waited in vain. Its other waiters get no new grace period."""


class AncestorCheck:
    """Looks for the holder among this process's ancestors, once the seats have not changed for GRACE_S."""

    def __init__(self) -> None:
        self._terms: list[int] = []
        self._due = Deadline(inf)

    def deadlock(self, session: Session, spec: RunSpec, seats: Sequence[SeatState]) -> Busy | None:
        """Return the error with which a waiting run should give up, if any."""
        if not spec.waits_forever:
            return None
        terms = [seat.last_held.term for seat in seats]
        if terms != self._terms or any(seat.is_open for seat in seats):
            self._terms, self._due = terms, Deadline(GRACE_S)
        if self._due.left_s() and _deadlocked_terms.get(spec.role) != terms:
            return None
        self._due = Deadline(inf)  # a process gets no new ancestors
        for seat in seats:
            if seat.is_held_by(session.node) and (pid := _holding_ancestor(session, spec, seat.role)):
                _deadlocked_terms[spec.role] = terms
                return Busy(
                    f"{seat.role} is held by process {pid}, an ancestor of this process, so waiting for it "
                    "could deadlock",
                    hint=Hint(
                        f"{_ADVICE}set a time limit with --wait-for",
                        for_library=f"{_ADVICE}pass a time limit as `wait`",
                    ),
                )
        return None


def _holding_ancestor(session: Session, spec: RunSpec, role: str) -> int | None:
    has_lock = partial(
        is_locked_by, namespace=session.namespace, node=session.node, role=role, agent=own_address(session)
    )
    lineage = [os.getpid()]
    with suppress(OSError):  # an ancestor has exited, or /proc hides it
        for pid in ancestors():
            # Another session does not end the search, because a watchdog on a terminal has its own.
            if os.getsid(pid) == os.getsid(0):
                if has_lock(pid, is_block=False) and _passes_through_command(lineage):
                    return pid
                if has_lock(pid, is_block=True) and not _is_python_worker(spec):
                    return pid
            lineage.append(pid)
    return None


def _is_python_worker(spec: RunSpec) -> bool:
    """Return whether this is a standby or a worker process, which competes with its parent as an equal."""
    multiprocessing = sys.modules.get("multiprocessing")
    is_spawned = multiprocessing is not None and multiprocessing.parent_process() is not None
    is_forked = bool(stat_field(os.getpid(), 9) & _FORKED_WITHOUT_EXEC)
    return spec.is_block and (spec.is_service or is_spawned or is_forked)


def _passes_through_command(lineage: Sequence[int]) -> bool:
    """Return False for an orphan, which the run's watchdog has adopted. `lineage` ends with that watchdog.

    The command is the watchdog's first child: it is reaped last, and Linux appends orphans to the list.
    """
    return len(lineage) < 2 or next(children(lineage[-1]), None) == lineage[-2]
