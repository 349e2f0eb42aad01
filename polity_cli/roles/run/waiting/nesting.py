"""Detects whether this process was started by the command of another run.

A drain waits for running work to finish, so that work must still be able to acquire locks and slots. A nested
run first wins its role, and then checks that the enclosing work is still running. It therefore holds the role
before that work finishes, and a drain that has seen the work finish finds the role in its next listing
(`services/maintenance/evacuation.py`).
"""

import os

from polity_cli.core.client.session import Session
from polity_cli.roles.run.run_locks import has_command, has_runner
from polity_cli.roles.run.waiting.queue import own_address
from polity_cli.system.clock import Deadline


def enclosing_run() -> tuple[str, int] | None:
    """Return the role and term of the run that started this process, as found in the environment."""
    if "POLITY_HOLDER" in os.environ:  # a command of `polity watch` has the other variables too
        return None
    term = os.environ.get("POLITY_TERM", "")
    if not term.isdecimal():
        return None
    return os.environ.get("POLITY_ROLE", ""), int(term)


def is_inside_run(session: Session, deadline: Deadline) -> bool:
    """Return whether the enclosing run is still active on this node. Raises NoQuorum, SerfError.

    The environment variables are no proof, because they may have been copied. Neither is the local lock: a
    run also holds it before and after its term, when a drain does not wait for it.
    """
    run = enclosing_run()
    if run is None:
        return False
    role, term = run
    agent = own_address(session)
    if has_command(session.namespace, session.node, role, term, agent=agent):
        return True
    if not has_runner(session.namespace, session.node, role, agent=agent):
        return False
    # A health check can outlast the command, and a drain waits for as long as the run holds the role.
    tenure = session.tenure_of(role, deadline=deadline)
    return (tenure.holder, tenure.term) == (session.node, term)
