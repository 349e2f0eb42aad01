"""Reads the roles repeatedly, without the cost of the vacant ones (`consensus/active_roles.py`)."""

from collections.abc import Mapping

from polity_cli.core.client import queries
from polity_cli.core.client.list_or_query import should_list_in_full
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import is_lock, lock_of
from polity_cli.system.clock import Deadline


class ActiveRoleReader:
    """Like `Session.holders`, but may omit vacant roles that have no lease, work lock or recorded use."""

    def __init__(self) -> None:
        self._needs_full_lists = False
        """Set once the short list has not fitted into a reply. Asking again would only add to the load."""

    def read(self, session: Session, deadline: Deadline) -> dict[str, Tenure]:
        """Return the current tenures in byte order. Raises the errors of a query."""
        tenures = None if self._needs_full_lists else self._read_short_list(session, deadline)
        if tenures is None or _lacks_a_role(tenures, session.node):
            return session.holders(deadline=deadline)
        return tenures

    def _read_short_list(self, session: Session, deadline: Deadline) -> dict[str, Tenure] | None:
        voter_list = session.voter_list(deadline=deadline)
        listed = queries.list_active(session.voters, voter_list, deadline=deadline)
        session.records.follow(voter_list)
        if listed is None:
            self._needs_full_lists = True
            return None
        if should_list_in_full(len(listed.unsettled), has_agent=session.has_agent):
            return None
        queried = {name: session.tenure_of(name, deadline=deadline) for name in listed.unsettled}
        return dict(sorted((listed.tenures | queried).items()))


def _lacks_a_role(tenures: Mapping[str, Tenure], node: str) -> bool:
    """Return whether a use record, or a work lock of `node`, is listed without its role.

    That happens if no voter of the quorum knows both registers.
    """
    locks = {lock_of(name) for name in tenures}
    stems = {uses.stem_of(name) for name in tenures}
    for name, tenure in tenures.items():
        if is_lock(name) and tenure.holder == node and name not in locks:
            return True
        if name.startswith(uses.PREFIX) and uses.is_in_force(tenure) and uses.stem_in(name) not in stems:
            return True
    return False
