"""Finds out what holds a role where the tenure's kind does not tell.

The kind UNMARKED covers elections, kept locks, transfers, holders that a rescue has carried over, and runs
from before claims were marked. Only this module tells those apart, by slots, leases, use records, reports and
the log. Each function answers one question, and those with a session raise the errors of a query.
"""

from collections.abc import Sequence

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.endings import HOLDER_GONE, LEASE_OVER
from polity_cli.core.consensus.history import ELECTED_BY_AGENT, HistoryEntry
from polity_cli.core.consensus.tenure import HolderKind, Tenure, kind_of_claim
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.operations.reports import read_reports

_FAILOVER_REASONS = HOLDER_GONE, LEASE_OVER.partition("{holder}")[0]
"""The starts of the reasons with which a node replaces a holder on its own initiative."""


def may_expire(tenure: Tenure) -> bool:
    """Return whether a tenure ends with its lease, if it has one. A run with a slot cannot have --keep."""
    return tenure.kind.expires or tenure.has_used_slot


def may_end_with_process(tenure: Tenure) -> bool:
    """Like `ends_with_process`, but without a query, and therefore also True for an election with a slot."""
    return tenure.kind.needs_process or tenure.has_used_slot


def ends_with_process(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a run without --keep has this tenure, and so releases the seat when it ends."""
    if tenure.kind.needs_process:
        return True
    leases = session.leases.latest(seat, deadline=deadline) if tenure.has_used_slot else []
    return any(lease.term == tenure.term or lease.older_s for lease in leases)


def is_kept_lock(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a tenure that does not end with a process is from a run with --keep, not an election."""
    return _has_had_lease(session, seat, [tenure.term], deadline)


def _has_had_lease(session: Session, seat: str, terms: Sequence[int], deadline: Deadline) -> bool:
    """Return whether a run has had one of these terms. With --keep it leaves no mark, but a lease."""
    return any(lease.term in terms for lease in session.leases.latest(seat, deadline=deadline))


def was_acquired_by_run(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a run has this tenure, or has kept it."""
    return may_end_with_process(tenure) or is_kept_lock(session, seat, tenure, deadline)


def may_be_starting_command(session: Session, seat: str, held: Tenure, deadline: Deadline) -> bool:
    """Return whether this may be a new run with --keep: only an earlier term of the seat has had a lease."""
    return 0 < max(lease.term for lease in session.leases.latest(seat, deadline=deadline)) < held.term


def only_run_may_replace(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a lock, a job or a service holds the role, so that no election may take it over.

    The role's use may be out of date, so it counts only if a rescue has erased the tenure's mark.
    """
    if tenure.kind.needs_process:
        return True
    use = uses.read(session, role, deadline, trust_ledger=False) if tenure.is_rescued else None
    return use is not None and use.needs_runs


def may_be_elected(tenure: Tenure) -> bool:
    """Return whether the tenure itself allows for an election. A transfer from a run does not."""
    match tenure.kind:
        case HolderKind.UNMARKED:
            return not tenure.is_transferred_from_run
        case HolderKind.LEASED | HolderKind.NO_TAKE_OVER:
            return False
        case HolderKind.NONE | HolderKind.PINNED | HolderKind.GRANTED:
            return False


def is_held_by_election(session: Session, role: str, seat: str, held: Tenure, deadline: Deadline) -> bool:
    """Return whether a seat of `role` is held through an election, and not for a run."""
    terms = [held.term, held.term - 2] if held.is_transferred else [held.term]  # a transfer skips a term
    if not may_be_elected(held) or _has_had_lease(session, seat, terms, deadline):
        return False
    return not is_for_service_or_job(uses.read(session, role, deadline, trust_ledger=False), held)


def is_for_service_or_job(use: RoleUse | None, held: Tenure) -> bool:
    """Return whether a role is for a service or a job, which a stray election must not stop for good.

    A job counts only after its first slot, because nodes that lose to an elected holder record it too.
    """
    return use is not None and (use.kind is Kind.SERVICE or (use.kind is Kind.JOB and bool(held.slot)))


def must_keep_asking(session: Session, role: str, seat: str, held: Tenure, deadline: Deadline) -> bool:
    """Return whether a seat of `role` is held by an election with a lease. A kept or halted lock is not."""
    is_recorded = uses.is_election(session, session.name_of(role, deadline=deadline), deadline)
    return is_recorded and not was_acquired_by_run(session, seat, held, deadline)


def was_won_by_failover(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether the holder has the role from automatic failover."""
    if tenure.kind is HolderKind.NONE or may_expire(tenure):
        return False
    log = session.tenures(role, current=tenure, limit=1, deadline=deadline)
    return any(
        entry.term == tenure.term and entry.reason.startswith((ELECTED_BY_AGENT, HOLDER_GONE))
        for entry in log
    )


def was_moved_on_request(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a transfer or a rebalance gave this tenure to its node, and not a run or a failover.

    A requested move always has a reason, so a transfer whose reason was lost counts as a failover.
    """
    log = session.tenures(seat, current=tenure, limit=2, deadline=deadline) if tenure.is_transferred else []
    if len(log) < 2:
        return False
    entry, previous = log[:2]
    is_move = entry.is_transfer and previous.term == entry.term - 2 and previous.holder != entry.holder
    return is_move and bool(entry.reason) and not entry.reason.startswith(_FAILOVER_REASONS)


def was_transferred_from_run(log: Sequence[HistoryEntry]) -> bool | None:
    """Return whether the newest tenures are a chain of transfers between nodes that began at a run.

    Return None if a gap in the log makes this impossible to determine.
    """
    for entry, earlier in zip(log, [*log[1:], None], strict=False):
        # Holders have odd terms and vacancies even ones, so a transfer raises the term by 2.
        before = earlier if earlier and earlier.term == entry.term - 2 else None
        # A node transfers a role to itself when a run starts there. In this case the run uses --keep.
        if not entry.is_transfer or (before and before.holder == entry.holder):
            return False
        if kind_of_claim(entry.after[ID_BYTES:]).needs_process:
            return True
        if before is None:
            break
    return None


def work_of_holder(session: Session, seat: str, held: Tenure, recorded: Kind | None) -> Kind:
    """Return the kind of work that holds a seat, given the role's `recorded` use.

    A service starts even if it fails to record its use (`roles/run/use.py`), so its node's report counts too.
    """
    if held.kind.forbids_take_over:  # only a lock marks its term like this
        return Kind.LOCK
    if recorded is Kind.SERVICE:
        return Kind.SERVICE
    role, _ = split_seat(seat)
    reports = read_reports(
        session, [str(held.holder)], roles={role, seat}, fresh_s=None, deadline=Deadline(ANSWER_S)
    )
    for report in reports.values():
        if any((work.kind, work.seat, work.term) == (Kind.SERVICE, seat, held.term) for work in report.work):
            return Kind.SERVICE
    return recorded or Kind.LOCK
