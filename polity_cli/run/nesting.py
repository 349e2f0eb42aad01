"""Finds the run under whose command this process works.

A drain waits for the work on its node, so that work must still get its locks and slots. A nested run wins its
role, and then checks that the work around it goes on. So it holds its role before that work ends, and a drain
that has seen the end finds the role in its next list (`maintenance/evacuation.py`).
"""

import os

from polity_cli.client.session import Session
from polity_cli.run.queue import own_address
from polity_cli.run.run_locks import has_command, has_runner
from polity_cli.system.clock import Deadline


def enclosing_run() -> tuple[str, int] | None:
    """Return the role and the term of the run that has started this process, by the environment."""
    if "POLITY_HOLDER" in os.environ:  # a command of `polity watch` has the other variables too
        return None
    term = os.environ.get("POLITY_TERM", "")
    if not term.isdecimal():
        return None
    return os.environ.get("POLITY_ROLE", ""), int(term)


def is_inside_run(session: Session, deadline: Deadline) -> bool:
    """Return whether the enclosing run still works on this node. Raises NoQuorum, SerfError.

    Its variables may have been copied. The role's lock alone proves nothing either: a run has the lock before
    and after its term, when no drain waits for it.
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
    # A run of an earlier version does not show its command. But a drain also waits while it has its role.
    tenure = session.tenure_of(role, deadline=deadline)
    return (tenure.holder, tenure.term) == (session.node, term)
