"""Finds elected roles whose work may be undone. No process holds such a role, so no report shows that."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.explain import recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import Leased
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.election import leases
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.holder_kinds import is_kept_lock
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.monitoring.status.work import Level, Problem, RoleFacts, SeatFacts
from polity_cli.monitoring.view.view import View
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_option, shell_word

type _Key = tuple[str, Tenure]


class _SeatCheck(NamedTuple):
    """What the check of a seat adds to its `SeatFacts`, which describes the fields."""

    election_fault: ProblemKind | None = None
    lease: Leased | None = None
    port: int | None = None


class ElectedRoles:
    """Checks the elected roles. No query is needed while the local ledger shows a live holder's lease."""

    def __init__(self) -> None:
        self._findings: dict[_Key, _SeatCheck] = {}
        self._is_kept: dict[_Key, bool] = {}

    def with_faults(
        self,
        session: Session,
        roles: Sequence[RoleFacts],
        view: View,
        voted: Collection[str],
        now_s: float,
        deadline: Deadline,
    ) -> list[RoleFacts]:
        """Return the roles with the findings about each seat. Without a quorum, those stay as they were.

        A report needs the direct port. A holder that has just `voted` is therefore not silent without one.
        """
        checked = {
            (seat.name, seat.tenure): (facts, seat) for facts in roles for seat in _seats_to_check(facts)
        }
        self._findings = {key: finding for key, finding in self._findings.items() if key in checked}
        self._is_kept = {key: is_kept for key, is_kept in self._is_kept.items() if key in checked}
        holders = {tenure.holder for _, tenure in checked}
        silent = holders.intersection(view.silent).difference(voted)
        # Without any report, the fault is more likely on this node.
        ports = session.agent_ports() if silent and view.reports else {}
        with suppress(NoQuorum):
            for key, (facts, seat) in checked.items():
                finding = _check_lease(session, facts, seat, now_s, deadline)
                holder = seat.tenure.holder
                if not finding.election_fault and holder in silent and holder in ports:
                    finding = _SeatCheck(ProblemKind.HOLDER_SILENT, finding.lease, ports[holder])
                if finding.election_fault and seat.is_held:
                    self._is_kept[key] = is_kept_lock(session, *key, deadline)
                self._findings[key] = finding
            # This changes only a hint, so it comes last, and a node with many roles delays the status little.
            deadline = deadline.within(ANSWER_S)
            for key, (_, seat) in checked.items():
                if seat.gone and key not in self._is_kept:
                    self._is_kept[key] = is_kept_lock(session, *key, deadline)
        return [facts._replace(seats=list(map(self._with_finding, facts.seats))) for facts in roles]

    def _with_finding(self, seat: SeatFacts) -> SeatFacts:
        key = seat.name, seat.tenure
        if self._is_kept.get(key):
            return seat._replace(is_kept=True)
        return seat._replace(**self._findings[key]._asdict()) if key in self._findings else seat


def _seats_to_check(facts: RoleFacts) -> list[SeatFacts]:
    """Return the held seats. A vacant one matters only if all are, because there may be few candidates."""
    if any(seat.tenure.is_paused for seat in facts.seats):
        return []
    if facts.use is not None and all(seat.tenure.is_vacant for seat in facts.seats):
        newest = max(facts.seats, key=lambda seat: seat.log[0].at if seat.log else 0)
        return [newest] if facts.use.kind is Kind.ELECTION else []
    return [seat for seat in facts.seats if facts.is_elected(seat)]


def _check_lease(
    session: Session, facts: RoleFacts, seat: SeatFacts, now_s: float, deadline: Deadline
) -> _SeatCheck:
    if facts.use is None:
        return _SeatCheck()
    lease = own_voter.running_lease(session, leases.lease_name(seat.name))
    if lease is None or lease.term != seat.tenure.term:
        lease = leases.read_lease(session, seat.name, deadline)
    if lease.left_s:
        # After a recall or a transfer, it is normal for the new holder to wait for one lease.
        is_waiting = seat.is_held and lease.node != seat.tenure.holder
        is_long = is_waiting and lease.left_s > 2 * facts.use.lease_s
        return _SeatCheck(ProblemKind.LONG_LEASE if is_long else None, lease)
    has_lapsed = leases.has_lapsed(session, seat.name, seat.tenure, facts.use.lease_s, now_s, deadline)
    return _SeatCheck(ProblemKind.LEASE_EXPIRED if has_lapsed else None, lease)


def election_problems(facts: RoleFacts) -> Iterator[Problem]:
    """Yield a problem for each seat with an `election_fault`."""
    for seat in facts.seats:
        if seat.election_fault is ProblemKind.LEASE_EXPIRED:
            yield _expired_problem(facts, seat)
        elif seat.election_fault is ProblemKind.LONG_LEASE:
            yield _long_lease_problem(facts, seat)
        elif seat.election_fault is ProblemKind.HOLDER_SILENT:
            yield _silent_problem(facts.role, seat)


def _silent_problem(role: str, seat: SeatFacts) -> Problem:
    node = seat.tenure.holder
    text = f"{node} holds {seat.name} (term {seat.tenure.term}), but its polity agent does not answer"
    remedy = f"let another node win with `{recall_command(seat.name, seat.tenure)}`"
    if seat.lease is not None:  # after a recall, the next holder would wait for the lease too
        remedy = "another node takes over once the lease has expired"
    hint = (
        f"check that TCP port {seat.port} of {node} is open, and run `polity doctor` there. If polity is "
        f"broken on {node}, {remedy}"
    )
    return Problem(Level.WARNING, ProblemKind.HOLDER_SILENT, role, text, hint, node)


def _long_lease_problem(facts: RoleFacts, seat: SeatFacts) -> Problem:
    assert seat.lease is not None
    node, earlier = seat.tenure.holder, str(seat.lease.node)
    text = (
        f"{node} holds {seat.name} (term {seat.tenure.term}){seat.gone}, but its elections fail for another "
        f"{duration(seat.lease.left_s)}, until a much longer lease of {earlier} has expired"
    )
    hint = "to continue sooner, use a new role name"
    if earlier in facts.view.alive and facts.view.takes_work(earlier):
        transfer = f"polity transfer {shell_option('--to', earlier)} {shell_word(seat.name)}"
        hint = f"{earlier} does not wait for its own lease, so give the role back with `{transfer}`"
    return Problem(Level.WARNING, ProblemKind.LONG_LEASE, facts.role, text, hint, node)


def _expired_problem(facts: RoleFacts, seat: SeatFacts) -> Problem:
    assert facts.use is not None
    role, node = facts.role, seat.tenure.holder
    text = f"{role} is vacant, and no node has asked for it for a whole lease"
    retire = f"`polity forget {shell_word(role)}`"
    if node is not None:
        text = (
            f"{node} holds {seat.name} (term {seat.tenure.term}){seat.gone}, but has not renewed its lease, "
            "and no other node has taken over"
        )
        retire = f"`{recall_command(seat.name, seat.tenure)}`, and then {retire}"
    lease = duration(facts.use.lease_s, lease_s=facts.use.lease_s)
    hint = (
        "the next election with a lease on an eligible node takes the role, so check the cron entry or "
        f"timer that runs it. If its interval is longer than the lease of {lease}, "
        f"raise --lease. If the role is no longer used, run {retire}"
    )
    down_holder = node if seat.gone else None
    return Problem(Level.ERROR, ProblemKind.LEASE_EXPIRED, role, text, hint, node, down_holder=down_holder)
