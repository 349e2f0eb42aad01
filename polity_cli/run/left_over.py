"""Gives back the roles that killed runs on this node still hold, or may still win."""

import os
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.operation import Verdict
from polity_cli.errors import NoQuorum, NotFounded, OutcomeUnknown
from polity_cli.run.held_role import check_given_back, in_one_polity
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.processes import of_environment
from polity_cli.voter.run_locks import RunLock, orphans

_REASON = "left held by an earlier run"


def give_back(session: Session, settings: Settings) -> None:
    """Give back the roles of all killed runs, for an agent or a hook. Raises PolityError."""
    for role, term, lock in orphans(settings.state_dir, settings.namespace, session.node):
        try:
            with in_one_polity(session):
                was_held = _recall(session, role, term, Deadline(QUERY_TIMEOUT_S))
        except (NoQuorum, OutcomeUnknown):
            continue  # the next check retries
        lock.clear()
        if was_held:
            logger.info("gave %s back, which an earlier run on %s had left held", role, session.node)


def clear(session: Session, lock: RunLock, deadline: Deadline) -> int:
    """Give back the role that an earlier run may hold, before a new run stands for it. Raises PolityError.

    Otherwise an old election could win the role later, or the role could be given back as released while the
    next command already runs. Returns the term up to which all commands of the role have ended on this node,
    as far as that is known.
    """
    found = lock.read()
    if found is None:
        return 0
    role, term = found
    with suppress(NotFounded):
        _recall(session, role, term, deadline)
    # Only root can read the environment of all processes. And the command of another user may have called
    # sudo(8), which removes these variables. So the search proves something only for root's own runs.
    is_roots = os.geteuid() == os.fstat(lock.fd).st_uid == 0
    has_ended = is_roots and not of_environment(f"POLITY_ROLE={role}", f"POLITY_NODE={session.node}")
    lock.clear()
    return term if has_ended else 0


def _recall(session: Session, role: str, term: int, deadline: Deadline) -> bool:
    """Recall a role that this node may hold in `term`, or in any term if that is 0. False if it did not.

    The recall is final: an election in doubt must not win the role later, when nothing gives it back.
    """
    outcome = session.recall(
        role, holder=session.node, term=term or None, deadline=deadline, final=True, reason=_REASON
    )
    check_given_back(session, role, outcome)
    return outcome.verdict is Verdict.RECALLED
