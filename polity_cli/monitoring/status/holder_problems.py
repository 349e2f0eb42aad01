"""Lists the holders of a role, and reports those that are down, halted, suspended or idle."""

from collections.abc import Iterator, Sequence

from polity_cli.core.client.explain import manual_release_hint, recall_command
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import Origin
from polity_cli.monitoring.status.idle import IdleCause
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.monitoring.status.service_hints import how_to_start
from polity_cli.monitoring.status.work import (
    Level,
    Maintenance,
    Problem,
    RoleFacts,
    SeatFacts,
    Service,
    ServiceState,
)
from polity_cli.roles.run.halts import describe_halt, halt_hint, is_in_force
from polity_cli.system.clock import utc


def stuck_holders(facts: RoleFacts, level_if_idle: Level = Level.WARNING) -> Iterator[Problem]:
    """Yield a problem for each holder that is halted, idle or suspended, or not alive in Serf."""
    for seat in facts.seats:
        if halted := _halted_problem(facts, seat):
            yield halted
        elif seat.tenure.kind.forbids_take_over and (seat.idle or seat.gone or seat.tenure.has_survivors):
            yield _manual_release_problem(facts.role, seat, level_if_idle)
        elif seat.idle:
            yield _idle_problem(facts, seat, level_if_idle)
        elif seat.gone and not seat.election_fault:
            yield _holder_gone_problem(facts, seat)
        elif _is_suspended(facts, seat):
            yield _suspended_problem(facts.role, seat, level_if_idle)


def _halted_problem(facts: RoleFacts, seat: SeatFacts) -> Problem | None:
    node = seat.tenure.holder
    halt = facts.view.halts.get(node or "", {}).get(seat.name)
    if halt is None or not is_in_force(halt, seat.tenure):
        return None
    text = describe_halt(halt, seat.tenure)
    return Problem(Level.WARNING, ProblemKind.HALTED, facts.role, text, halt_hint(halt, seat.tenure), node)


def _is_suspended(facts: RoleFacts, seat: SeatFacts) -> bool:
    report = facts.view.reports.get(seat.tenure.holder or "")
    return report is not None and seat.name in report.suspended


def _suspended_problem(role: str, seat: SeatFacts, level: Level) -> Problem:
    node = seat.tenure.holder
    text = f"{_describe_holder(seat)}, but its command is suspended, for example by Ctrl-Z"
    hint = (
        f"type `fg` in its terminal on {node}, or stop the command with "
        f"`{recall_command(seat.name, seat.tenure)}`"
    )
    return Problem(level, ProblemKind.SUSPENDED, role, text, hint, node)


def _idle_problem(facts: RoleFacts, seat: SeatFacts, level: Level) -> Problem:
    why = "its lease has expired" if seat.idle == IdleCause.LEASE_OVER else "it was never started there"
    if seat.tenure.is_pinned:
        why = "`polity pin` did not finish"
    hint = f"release the role with `{recall_command(seat.name, seat.tenure)}`"
    if not seat.gone:
        node = seat.tenure.holder
        start = f"start `polity run` on {node}"
        if facts.origin in (Origin.TIE, Origin.BLOCK):
            start = how_to_start(facts, node)
        hint = f"{start}, or {hint}"
    return Problem(
        level,
        ProblemKind.IDLE,
        facts.role,
        f"{_describe_holder(seat)}; nothing is running, because {why}",
        hint,
        down_holder=seat.tenure.holder if seat.gone else None,
    )


def _manual_release_problem(role: str, seat: SeatFacts, level: Level) -> Problem:
    hint = manual_release_hint(seat.name, seat.tenure)
    if seat.gone:
        text = _describe_holder(seat)
        return Problem(level, ProblemKind.HOLDER_GONE, role, text, hint, down_holder=seat.tenure.holder)
    text = f"{_describe_holder(seat)}, but no `polity run` renews its lease"
    return Problem(level, ProblemKind.IDLE, role, text, hint)


def _holder_gone_problem(facts: RoleFacts, seat: SeatFacts) -> Problem:
    node = seat.tenure.holder
    text = _describe_holder(seat)
    release = f"release the role with `{recall_command(seat.name, seat.tenure)}`"
    if seat.lease is not None:  # after a recall, the next holder would wait for the lease too
        lease_s = facts.use.lease_s if facts.use else 0
        left = f", in {duration(seat.lease.left_s, lease_s=lease_s)}" if seat.lease.left_s else ""
        hint = f"the role moves with the first election after its lease has expired{left}"
    elif seat.is_kept or (facts.use is not None and facts.use.kind is Kind.LOCK):
        text += "; the lock's command may have failed"  # only that node knows whether the lock has halted
        hint = f"check what the command has done on {node}. If the other nodes may continue, {release}"
    elif seat.tenure.has_used_slot:
        text = f"{node} was running {seat.name}{seat.gone}"
        hint = f"if that node will not come back, end the run with `{recall_command(seat.name, seat.tenure)}`"
    else:
        hint = f"if that node will not come back, {release}"
    return Problem(Level.WARNING, ProblemKind.HOLDER_GONE, facts.role, text, hint, down_holder=node)


def _describe_holder(seat: SeatFacts) -> str:
    return f"{seat.tenure.holder} holds {seat.name} (term {seat.tenure.term}){seat.gone}"


def row_of(facts: RoleFacts, state: ServiceState) -> Service:
    """Return the row of a service, or of another role that a node holds."""
    holders = [seat.tenure.holder for seat in facts.seats if seat.tenure.holder and seat.is_held]
    since = max((seat.log[0].at for seat in facts.seats if seat.log), default=None)
    pin = None
    for seat in facts.seats:
        if seat.pin is not None:
            pin = Maintenance(facts.role, seat.pin.reason, utc(seat.pin.since) if seat.pin.since else None)
    leases_left_s = [seat.lease.left_s for seat in facts.seats if seat.lease is not None]
    return Service(
        role=facts.role,
        state=state,
        holders=holders,
        seats=facts.use.seats if facts.use else max(1, len(holders)),
        since=utc(since) if since else None,
        standbys=facts.waiting,
        unfit=facts.unfit,
        drained_standbys=list(facts.drained),
        members=_resources_of(facts, holders),
        restarts=sum(report.work.restarts for report in facts.reported if report.work.is_running),
        pin=pin,
        lease_s=facts.use.lease_s if facts.use and leases_left_s else None,
        lease_left_s=min(leases_left_s, default=None),
    )


def _resources_of(facts: RoleFacts, holders: Sequence[str]) -> Sequence[str]:
    """Return the service's resources as reported by a holder, or else by any other node."""
    holders_first = sorted(facts.reported, key=lambda report: report.node not in holders)
    for report in holders_first:
        if report.work.members:
            return report.work.members
    return ()
