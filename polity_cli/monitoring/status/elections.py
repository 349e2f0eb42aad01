"""Finds elected roles whose work may be undone. No process holds such a role, so no report shows that."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from polity_cli.core.client.explain import recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.shell import shell_word
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.election import leases
from polity_cli.core.operations.holder_kinds import is_term_of_run
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Level, Problem, RoleFacts, SeatFacts
from polity_cli.monitoring.view.view import View
from polity_cli.system.clock import Deadline


class ElectedRoles:
    """Checks the elected roles. No query is needed while the local ledger shows a lease."""

    def __init__(self) -> None:
        self._faults: dict[tuple[str, Tenure], ProblemKind | None] = {}

    def with_faults(
        self, session: Session, roles: Sequence[RoleFacts], view: View, now_s: float, deadline: Deadline
    ) -> list[RoleFacts]:
        """Return the roles with each seat's `election_fault`. Without a quorum, it stays as it was."""
        checked = [(facts, seat) for facts in roles for seat in _seats_to_check(facts)]
        keys = ((seat.name, seat.tenure) for _, seat in checked)
        self._faults = {key: self._faults.get(key) for key in keys}
        silent = {seat.tenure.holder for _, seat in checked}.intersection(view.silent)
        # Without any report, the fault is more likely on this node.
        silent = silent & session.agent_nodes() if silent and view.reports else set()
        with suppress(NoQuorum):
            for facts, seat in checked:
                fault = _lease_fault(session, facts, seat, now_s, deadline)
                if not fault and seat.tenure.holder in silent:
                    fault = ProblemKind.HOLDER_SILENT
                if fault and seat.is_held and is_term_of_run(session, seat.name, seat.tenure, deadline):
                    fault = None
                self._faults[seat.name, seat.tenure] = fault
        return [facts._replace(seats=list(map(self._with_fault, facts.seats))) for facts in roles]

    def _with_fault(self, seat: SeatFacts) -> SeatFacts:
        fault = self._faults.get((seat.name, seat.tenure))
        return seat._replace(election_fault=fault) if fault else seat


def _seats_to_check(facts: RoleFacts) -> list[SeatFacts]:
    """Return the held seats. A vacant one matters only if all are, because there may be few candidates."""
    if any(seat.tenure.is_paused for seat in facts.seats):
        return []
    if facts.use is not None and all(seat.tenure.is_vacant for seat in facts.seats):
        newest = max(facts.seats, key=lambda seat: seat.log[0].at if seat.log else 0)
        return [newest] if facts.use.kind is Kind.ELECTION else []
    return [seat for seat in facts.seats if facts.is_elected(seat)]


def _lease_fault(
    session: Session, facts: RoleFacts, seat: SeatFacts, now_s: float, deadline: Deadline
) -> ProblemKind | None:
    if facts.use is None or leases.seems_leased(session, seat.name, seat.tenure):
        return None
    lease = leases.read_lease(session, seat.name, deadline)
    if lease.left_s:
        # After a recall or a transfer, it is normal for the new holder to wait for one lease.
        is_waiting = seat.is_held and lease.node != seat.tenure.holder
        return ProblemKind.LONG_LEASE if is_waiting and lease.left_s > 2 * facts.use.lease_s else None
    has_lapsed = leases.has_lapsed(session, seat.name, seat.tenure, facts.use.lease_s, now_s, deadline)
    return ProblemKind.LEASE_EXPIRED if has_lapsed else None


def election_problems(facts: RoleFacts) -> Iterator[Problem]:
    """Yield a problem for each seat with an `election_fault`."""
    for seat in facts.seats:
        if seat.election_fault is ProblemKind.LEASE_EXPIRED:
            yield _expired_problem(facts.role, seat)
        elif seat.election_fault is ProblemKind.LONG_LEASE:
            yield _long_lease_problem(facts.role, seat)
        elif seat.election_fault is ProblemKind.HOLDER_SILENT:
            node = seat.tenure.holder
            text = f"{node} holds {seat.name} (term {seat.tenure.term}), but its polity agent does not answer"
            hint = (
                f"run `polity doctor` on {node}, where the role's work may have stopped. If polity is broken "
                f"there, let another node win with `{recall_command(seat.name, seat.tenure)}`"
            )
            yield Problem(Level.WARNING, ProblemKind.HOLDER_SILENT, facts.role, text, hint, node)


def _long_lease_problem(role: str, seat: SeatFacts) -> Problem:
    node = seat.tenure.holder
    text = (
        f"{node} holds {seat.name} (term {seat.tenure.term}){seat.gone}, but its elections fail until a much "
        "longer lease of an earlier holder has expired"
    )
    hint = f"an election on {node} shows how long that takes. To continue sooner, use a new role name"
    return Problem(Level.WARNING, ProblemKind.LONG_LEASE, role, text, hint, node)


def _expired_problem(role: str, seat: SeatFacts) -> Problem:
    node = seat.tenure.holder
    text = f"{role} is vacant, and no node has asked for it for a whole lease"
    retire = f"`polity forget {shell_word(role)}`"
    if node is not None:
        text = (
            f"{node} holds {seat.name} (term {seat.tenure.term}){seat.gone}, but has not renewed its lease, "
            "and no other node has taken over"
        )
        retire = f"`{recall_command(seat.name, seat.tenure)}`, and then {retire}"
    hint = (
        "the next election with a lease on an eligible node takes the role, so check the cron entry or "
        f"timer that runs it. If the role is no longer used, run {retire}"
    )
    down_holder = node if seat.gone else None
    return Problem(Level.ERROR, ProblemKind.LEASE_EXPIRED, role, text, hint, node, down_holder=down_holder)
