"""The checks before a transfer, and the wait for its service afterwards."""

from contextlib import suppress

from polity_cli.client import uses
from polity_cli.client.drains import check_undrained
from polity_cli.client.reports import read_reports, why_no_seat, why_not_take_over
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import unfit_by_role
from polity_cli.consensus.names import known_as
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind
from polity_cli.errors import BadInput, NoQuorum, StillWorking
from polity_cli.hints import Hint
from polity_cli.maintenance.arrival import Arrival, Return
from polity_cli.maintenance.patience import Obstacle, Patience
from polity_cli.run.transfer_target import WaiterPresence, standby_on
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S


def check_service(session: Session, role: str, deadline: Deadline) -> None:
    """Raise BadInput unless the role is a service, or a seat of one."""
    if not _is_service(session, session.name_of(role, deadline=deadline), deadline):
        raise BadInput(
            f"{role} is not a service, so --until-up has nothing to wait for; nothing was transferred",
            hint="leave out --until-up; `polity status` lists the services",
        )


def _is_service(session: Session, seat: str, deadline: Deadline) -> bool:
    use = uses.read(session, seat, deadline) or uses.read(session, split_seat(seat)[0], deadline)
    return use is not None and use.kind is Kind.SERVICE


def _needs_standby(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether a run holds the seat, or it is a service that is paused or on its way to a run."""
    if tenure.is_leased:
        return True
    try:
        return not tenure.is_vacant and _is_service(session, seat, deadline)
    except NoQuorum:  # voters of early versions list no uses
        return False


def no_standby(role: str, to: str) -> BadInput:
    """Return the refusal of a target on which nothing waits for the role."""
    return BadInput(
        f"no run stands by for {role} on {to}, so after a transfer its work would run nowhere",
        hint=Hint(
            "choose a standby that `polity status` shows, or transfer the role anyway with --force",
            for_library="choose a standby that `polity status` shows, "
            "or transfer the role anyway with force=True",
        ),
    )


def check_target(
    session: Session, role: str, to: str, holder: str | None, term: int | None, deadline: Deadline
) -> str:
    """Raise BadInput if the transfer would stop a run's work for good. Return a warning if it might."""
    deadline = deadline.within(deadline.left_s() / 2)  # the rest is for the transfer
    name = session.name_of(role, deadline=deadline)
    tenure = session.tenure_of(name, deadline=deadline)
    statuses = {node.name: node.status for node in session.members()}
    to = known_as(to, statuses)
    # In these cases the transfer has its own answer, or stops no run.
    if statuses.get(to) != MemberStatus.ALIVE:
        return ""
    check_undrained(session, role, to, deadline)
    if term not in (None, tenure.term) or (holder and known_as(holder, statuses) != tenure.holder):
        return ""
    if to == tenure.holder or not _needs_standby(session, name, tenure, deadline):
        return ""
    return _check_standby(session, role, name, tenure, to, deadline)


def _check_standby(
    session: Session, role: str, name: str, tenure: Tenure, to: str, deadline: Deadline
) -> str:
    """Raise BadInput if no run on `to` could take the seat over. Return a warning if that is in doubt.

    `role` is spelt as it was typed, and `name` as the voters know it.
    """
    base, _ = split_seat(name)
    presence = standby_on(session, name, tenure, to, deadline)
    fix = f"fix that on {to}, or choose a standby that `polity status` shows"
    if presence is WaiterPresence.ABSENT:
        if why := unfit_by_role(session, [base], Deadline(ANSWER_S)).get(base, {}).get(to):
            raise BadInput(f"{to} is not fit for {role}, so nothing was transferred: {why}", hint=fix)
        raise no_standby(role, to)
    for report in read_reports(session, [to], roles={name, base}, deadline=deadline).values():
        if report.disk_fault:
            raise BadInput(f"{to} cannot write, so nothing was transferred: {report.disk_fault}", hint=fix)
        if why_no_seat(report, {name, base}):
            raise no_standby(role, to)
        if why := why_not_take_over(report, {name, base}):
            return f"{role} may not start on {to}, because {why}"
    if presence is WaiterPresence.UNKNOWN:
        return f"no run is known to stand by for {role} on {to}; `polity status` shows whether it starts"
    return ""


def wait_until_up(patience: Patience, seat: str, after_term: int, node: str, previous: str | None) -> Arrival:
    """Return once the service has stayed up on `node`, in a term after `after_term`.

    If it fails there, wait until it is up elsewhere, or bring it back to `previous`. Then raise StillWorking.
    """
    arrival = Arrival(seat, after_term, [node])

    def look(session: Session) -> Obstacle | None:
        obstacle = arrival.look(session)
        if obstacle is None or arrival.ends or arrival.failure or arrival.tenure.holder != node:
            return None
        hint = f"the transfer to {node} stays in effect; `polity status` shows its progress"
        return obstacle._replace(hint=hint)

    patience.until(look)
    if arrival.is_steady and arrival.tenure.holder == node:
        return arrival
    why = dict(arrival.ends).get(node) or arrival.failure or "that node no longer holds the role"
    back = Return(arrival, previous or node)
    with suppress(StillWorking):
        patience.until(back.look)
    raise StillWorking(
        f"{seat} has not come up on {node}: {why}. {back.outcome}",
        hint="`polity status` shows what to correct",
    )
