"""Reads the roles without the cost of the vacant locks (`consensus/active_roles.py`)."""

from collections.abc import Mapping

from polity_cli.core.client import queries
from polity_cli.core.client.list_or_query import should_list_in_full
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import is_lock_of_seat, lock_of
from polity_cli.system.clock import Deadline


def read_active(session: Session, deadline: Deadline, *, with_recent: bool = False) -> dict[str, Tenure]:
    """Like `Session.holders`, but may omit the roles that are not active and have no running lease.

    `with_recent` includes the roles that have most recently become vacant, instead of those with a lease.
    Raises the errors of a query.
    """
    tenures = _read_short_list(session, deadline, with_recent)
    if tenures is None or _lacks_a_role(tenures):
        return session.holders(deadline=deadline)
    return tenures


def list_active(
    session: Session, deadline: Deadline, *, with_recent: bool
) -> Mapping[str, Tenure | None] | None:
    """Return the result of `queries.list_active`, without querying the unsettled roles. Raises NoQuorum."""
    voter_list = session.voter_list(deadline=deadline)
    listed = queries.list_active(session.voters, voter_list, with_recent=with_recent, deadline=deadline)
    session.records.follow(voter_list)
    return listed


def _read_short_list(session: Session, deadline: Deadline, with_recent: bool) -> dict[str, Tenure] | None:
    listed = list_active(session, deadline, with_recent=with_recent)
    if listed is None:
        return None
    if should_list_in_full(sum(tenure is None for tenure in listed.values()), has_agent=session.has_agent):
        return {name: tenure for name, tenure in session.holders(deadline=deadline).items() if name in listed}
    return {name: listed[name] or session.tenure_of(name, deadline=deadline) for name in sorted(listed)}


def _lacks_a_role(tenures: Mapping[str, Tenure]) -> bool:
    """Return whether a held work lock, or a use record that is in force, is listed without its role.

    That happens if no voter of the quorum knows both registers.
    """
    locks = {lock_of(name) for name in tenures}
    stems = {uses.stem_of(name) for name in tenures}
    for name, tenure in tenures.items():
        if is_lock_of_seat(name) and not tenure.is_vacant and name not in locks:
            return True
        if name.startswith(uses.PREFIX) and uses.is_in_force(tenure) and uses.stem_in(name) not in stems:
            return True
    return False
