"""Records and clears what a role is used for (`consensus/uses.py`)."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from polity_cli.core.client import queries
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import FORGOTTEN, VACANT, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.waiters import has_voting_ledger
from polity_cli.errors import NoQuorum, PolityError
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.operations.reports import clear_role


def record(
    session: Session, role: str, use: RoleUse, won: Tenure, deadline: Deadline, *, trust_ledger: bool = True
) -> None:
    """Record the use of a role of which a node has `won` a seat, if that is new. Raises PolityError.

    A lock never replaces another recorded use, because people also run a job or a service by hand. Only a
    run that has won the role replaces the record of an election.
    """
    name = use.name(role)
    # This node's voter may have been away when the role was forgotten.
    is_new = won.claim_before.startswith(FORGOTTEN)
    if trust_ledger and not is_new and uses.is_in_force(own_voter.confirmed(session, name)):
        return
    # While an elected node holds the first term, other nodes may record a use or retire it.
    is_first = won.term == 1 and use.seats == 1 and won.holder == session.node
    own = VACANT if is_first else session.tenure_of(name, deadline=deadline)
    if uses.is_in_force(own):
        return
    others = {} if is_first else active_records(session, role, deadline)
    lock_stem = f"{uses.stem_of(role)}{Kind.LOCK}"
    if use.kind is Kind.LOCK and any(not other.startswith(lock_stem) for other in others):
        return
    if won.holder != session.node and _is_election(_use_in(others, role)):
        return
    # Clear the old records first. If this is interrupted, no record is left, and the next run starts over.
    _toggle(session, others | {name: own}, deadline)


def record_election(
    session: Session, role: str, use: RoleUse, deadline: Deadline, *, updates: bool
) -> RoleUse:
    """Record a role as an election, and return its use. Raises PolityError.

    A job or a service keeps its record, so that a stray election cannot stop it. Without `updates`, so does
    another election.
    """
    records = active_records(session, role, deadline)
    old = _use_in(records, role)
    if old is not None and (old == use or old.needs_runs or (_is_election(old) and not updates)):
        return old
    name = use.name(role)
    records.pop(name, None)
    own = session.tenure_of(name, deadline=deadline)
    _toggle(session, records if uses.is_in_force(own) else records | {name: own}, deadline)
    return use


def _use_in(records: Mapping[str, Tenure], role: str) -> RoleUse | None:
    return uses.uses_in({role: VACANT, **records}).get(role)


def _is_election(use: RoleUse | None) -> bool:
    return use is not None and use.kind is Kind.ELECTION


def read(session: Session, role: str, deadline: Deadline, *, trust_ledger: bool = True) -> RoleUse | None:
    """Return the recorded use of a role. Raises PolityError.

    With `trust_ledger`, the query is skipped if the local ledger has no record, even though the ledger may
    have missed one.
    """
    if trust_ledger and not _may_have_record(session, role, deadline):
        return None
    return _use_in(active_records(session, role, deadline), role)


def read_all(session: Session, roles: Sequence[str], deadline: Deadline) -> dict[str, RoleUse]:
    """Ask a quorum once for the recorded uses of several roles. Raises PolityError."""
    stem = uses.stem_of(roles[0]) if len(roles) == 1 else uses.PREFIX
    return uses.uses_in(dict.fromkeys(roles, VACANT) | _active_records_with(session, stem, deadline))


def is_service(session: Session, role: str, deadline: Deadline) -> bool:
    """Return whether a role is recorded as a service. A voter rarely has to ask. Raises PolityError."""
    if not _may_have_record(session, role, deadline, Kind.SERVICE):
        return False
    use = read(session, role, deadline, trust_ledger=False)
    return use is not None and use.kind is Kind.SERVICE


def is_election(session: Session, role: str, deadline: Deadline) -> bool:
    """Ask a quorum whether a role is recorded as an election. Raises PolityError."""
    return _is_election(read(session, role, deadline, trust_ledger=False))


def forget(session: Session, role: str, *, deadline: Deadline, retry: bool, reason: str) -> Outcome:
    """Call `Session.forget`, and deactivate the role's use record so that the name can be reused."""
    outcome = session.forget(role, deadline=deadline, retry=retry, reason=reason)
    was_forgotten = outcome.tenure is not None and outcome.tenure.is_forgotten  # perhaps by a killed command
    if outcome.verdict is Verdict.FORGOTTEN or was_forgotten:
        with suppress(PolityError):  # the record of a forgotten role is ignored anyway
            role = session.name_of(role, deadline=deadline)
            if records := active_records(session, role, deadline):
                clear_role(session, role)
                _toggle(session, records, deadline)
    return outcome


def retire(session: Session, role: str, deadline: Deadline) -> None:
    """Deactivate only the use record, so that the role is no longer a service or job. Raises PolityError."""
    _toggle(session, active_records(session, role, deadline), deadline)


def _toggle(session: Session, records: Mapping[str, Tenure], deadline: Deadline) -> None:
    """Activate each inactive record and deactivate each active one, unless another node just did."""
    for name, tenure in records.items():
        outcome = session.use_slot(name, tenure, uses.next_slot(tenure), deadline=deadline)
        if outcome.tenure is None:
            raise NoQuorum(f"no answer from {', '.join(outcome.silent) or 'a quorum'}")


def _may_have_record(session: Session, role: str, deadline: Deadline, kind: str = "") -> bool:
    """Return False if this node's ledger shows that the role has no such record, which saves a query."""
    if not has_voting_ledger(session, deadline):
        return True
    stem = uses.stem_of(role) + kind
    following = session.ledger_reader.read(lambda ledger: ledger.roles(stem, limit=1), None)
    return following is None or any(name.startswith(stem) for name in following)


def active_records(session: Session, role: str, deadline: Deadline) -> dict[str, Tenure]:
    """Ask a quorum for the registers that record the current use of a role. Raises PolityError."""
    return _active_records_with(session, uses.stem_of(role), deadline)


def _active_records_with(session: Session, stem: str, deadline: Deadline) -> dict[str, Tenure]:
    voter_list = session.voter_list(deadline=deadline)
    listed = queries.list_holders(session.voters, voter_list, deadline=deadline, until=f"{stem}~")
    session.records.follow(voter_list)
    tenures, unsettled = listed or ({}, session.roles(deadline=deadline))
    for name in unsettled:
        if name.startswith(stem):
            tenures[name] = session.tenure_of(name, deadline=deadline)
    return {
        name: tenure for name, tenure in tenures.items() if name.startswith(stem) and uses.is_in_force(tenure)
    }
