"""Records whether a role is a service, a job or a lock, so `polity status` knows what should be running."""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.operations.holder_kinds import may_be_elected, may_expire
from polity_cli.core.operations.seats import split_seat
from polity_cli.errors import BadInput, PolityError
from polity_cli.hints import Hint
from polity_cli.roles.run.slots.clocks import follows_other_schedule
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_word


class RecordedAsElection(BadInput):
    """A lock was refused, because the role is for an election. Unlike a conflict, this is never silent."""


def recorded_as_election(role: str) -> RecordedAsElection:
    quoted = shell_word(role)
    return RecordedAsElection(
        f"{role} is recorded as an election with a lease, so it cannot be a lock; nothing was started",
        hint=Hint(
            f"to run a command only on the leader, use `polity who --self --quiet {quoted} && COMMAND`",
            for_library=f"to run code only on the leader, check `polity.query_role({role!r}) == polity.node`",
        )
        + f". To end the election, run `polity resign {quoted}` on its holder, if it has one, and then "
        f"`polity forget {quoted}`",
    )


def check_no_election(session: Session, spec: RunSpec, tenure: Tenure, *, is_won: bool = False) -> None:
    """Raise RecordedAsElection for a lock that has found or won `tenure`, if the role is recorded as one.

    A lock that only meets or follows other runs sends no query. Raises PolityError.
    """
    may_be_election = not (tenure.released or tenure.term == 1) if is_won else may_be_elected(tenure)
    if spec.kind is Kind.LOCK and may_be_election:
        role = split_seat(spec.role)[0] if spec.seat > 1 else spec.role
        if uses.is_election(session, role, Deadline(spec.query_timeout_s)):
            raise recorded_as_election(role)


def use_of(spec: RunSpec) -> RoleUse | None:
    """Return how the run uses its role. A lock needs no record, unless it is a command with several seats."""
    if spec.slot:
        line = " ".join(spec.slot.line.split())
        return RoleUse(spec.kind, line=line, zone=zone_name() if line else "")
    if spec.kind is Kind.LOCK and (spec.is_block or spec.seats == 1):
        return None
    return RoleUse(spec.kind, spec.seats)


def record_use_if_held_permanently(session: Session, spec: RunSpec, tenure: Tenure) -> bool:
    """Record a job or service whose role is held permanently, since no run may ever win and record it."""
    if spec.seats != 1 or spec.keep:
        return False
    if tenure.is_vacant or may_expire(tenure):
        return False
    return record_use(session, spec.role, spec, tenure, QUERY_TIMEOUT_S)


def record_use(session: Session, role: str, spec: RunSpec, won: Tenure, limit_s: float) -> bool:
    """Record how the role is used. Return False on failure, in which case the next run tries again."""
    use = use_of(spec)
    if use is None:
        return True
    # A node in another time zone may have replaced the record while this node's voter was away.
    trust_ledger = not follows_other_schedule(spec.slot, won)
    try:
        uses.record(session, role, use, won, Deadline(limit_s), trust_ledger=trust_ledger)
    except PolityError as error:  # the work matters more than its record
        logger.debug("%s: continuing, but could not record the role as a %s: %s", role, use.kind, error)
        return False
    return True
