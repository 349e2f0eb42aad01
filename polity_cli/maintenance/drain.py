"""Drains a node: marks it, moves its work away, and returns when the node may be switched off.

A drain writes its mark and then reads the roles; a run wins its role and then reads the mark. So one of them
sees the other. In the same way, the later of two drains sees the earlier. A drained voter counts as gone even
while it answers, because it may be about to reboot.

A service has left the node only once it has stayed up elsewhere (`arrival.py`). If no standby brings it up,
the drain removes its mark again, so that the service returns.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise, takewhile
from typing import NamedTuple

from polity_cli.client.drains import is_drained
from polity_cli.client.explain import shell_word
from polity_cli.client.reports import read_reports, services_in_use
from polity_cli.client.seats import seat_name, split_seat
from polity_cli.client.session import TENURES, Session
from polity_cli.client.waiters import has_local_queues, queue_of, waiting_nodes
from polity_cli.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.names import known_as
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.places import is_place
from polity_cli.consensus.tenure import ELECTORATE, MAX_NODE_BYTES, VACANT, Tenure, check_name
from polity_cli.consensus.uses import Kind, uses_in
from polity_cli.consensus.work_locks import is_lock, lock_of
from polity_cli.errors import BadInput, NoQuorum, StillWorking
from polity_cli.maintenance.arrival import REJOIN_S, Arrival, Return
from polity_cli.maintenance.patience import Obstacle, Patience, blocked, decided, soon
from polity_cli.maintenance.pin_checks import check_no_pin_on
from polity_cli.maintenance.standbys import Standbys
from polity_cli.membership.voters import VoterStatus, voter_list
from polity_cli.run import reasons
from polity_cli.run.handover import is_held_by_run, wait_for_runs
from polity_cli.run.nesting import enclosing_run
from polity_cli.run.spread import services_in
from polity_cli.run.takeover import FIRST_LEASE_S, Lapses
from polity_cli.run.work_lock import node_with_work, strays
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.wire.report import STEADY_S, Phase

_SETTLED_S = 300
"""A start that fails its health checks ends sooner, so a longer term was no failed start."""


class _Move(NamedTuple):
    """A role that has left the node after `term`. With `start_by`, a standby is expected to start it."""

    term: int
    start_by: Deadline | None = None


class Drain:
    """Drains `node`, by default this node. `moved` are the roles that the drain has taken from it.

    The drain leaves alone the role and term in `kept`, at first those of the run under which this process
    works. So `polity run reboot -- polity drain` works.
    """

    def __init__(self, node: str | None, reason: str, *, force: bool) -> None:
        self.node = "" if node is None else check_name(node, "node name", MAX_NODE_BYTES)
        self.moved: list[str] = []
        self.kept = enclosing_run()
        self._reason = reason
        self._force = force
        self._new_term = 0
        """The term in which this drain has marked a node that had no mark."""
        self._refusal: Obstacle | None = None
        """Why this drain gives that mark up."""
        self._lapses = Lapses()
        self._standbys: dict[str, Standbys] = {}
        self._stood_by: dict[str, Deadline] = {}
        """For how long the node still counts as a standby of each service."""
        self._is_counted_on = False
        """Whether this drain has waited for a service that needed a standby."""
        self._own_term = 0
        """The term of the mark, unless somebody has drained the node again."""
        self._arrivals: dict[str, Arrival] = {}
        self._serving: dict[str, int] = {}
        """The term of each service that the node held at the previous poll."""
        self._settled: set[str] = set()
        """The services of an earlier drain that may have said yes, after which repairs may have begun."""
        self._failure = ""
        """Why this drain gives up, and brings `_returning` back."""
        self._returning = ""
        self._moves: dict[str, _Move] = {}
        self._seen: set[tuple[str, int]] = set()
        """The roles and terms in which the node may have had a command."""
        self._ended: set[tuple[str, int]] = set()
        self._asked: set[tuple[str, int]] = set()
        """The roles and terms whose leases this drain has asked for one by one."""

    @property
    def doubts(self) -> list[str]:
        """What this drain could not see."""
        return [it.doubt for it in self._arrivals.values() if it.doubt]

    @property
    def _way_back(self) -> str:
        node = self.node
        return (
            f"If the maintenance of {node} can wait, `polity undrain {shell_word(node)}` lets the role return"
        )

    def run(self, patience: Patience) -> None:
        """Return when the node runs nothing, and the quorum does not need it. Raises PolityError."""
        patience.until(self._prepare)
        patience.until(self._mark)
        if not (self._force or self._own_term == self._new_term):
            patience.until(self._adopt_moves)
        patience.until(self._empty)
        if self._failure:
            self._give_up(patience)

    def _adopt_moves(self, session: Session) -> None:
        """An earlier drain may have ended before its services were up, and repeating it must not say yes."""
        tenures = session.holders(deadline=soon())
        marks = session.tenures(mark_of(self.node), deadline=soon())
        since = min((it.at for it in takewhile(lambda it: it.holder, marks)), default=0)
        for seat, tenure in services_in(tenures).items():
            if tenure.holder != self.node:
                log = session.tenures(seat, current=tenure, deadline=soon())
                end = next((end for end, run in pairwise(log) if run.holder == self.node), None)
                is_out_of_sight = end is None and len(log) == TENURES and log[-1].at >= since
                # The move may be of a drain long ago, but the log's times may be of a wrong clock.
                is_moved = end and end.reason.startswith(reasons.DRAINED)
                is_owed = is_moved and (tenure.exit_code != 0 or log[0].at >= since)
                if is_out_of_sight or is_owed or (end and end.at >= since and _has_failed(end)):
                    self._adopt(
                        session, seat, [it for it in log if end is None or it.term >= end.term], tenures
                    )

    def _adopt_failures(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """The mark keeps a service that fails on the node from starting there again, so it must move too."""
        for seat, term in self._serving.items():
            tenure = tenures.get(seat, VACANT)
            if tenure.term > term and tenure.holder != self.node and seat not in self._arrivals:
                log = [it for it in session.tenures(seat, current=tenure, deadline=soon()) if it.term > term]
                if log and _has_failed(log[-1]):
                    self._adopt(session, seat, log, tenures)
                    self._settled.discard(seat)
        self._serving = {
            seat: it.term
            for seat, it in services_in(tenures).items()
            if it.holder == self.node and (seat, it.term) != self.kept
        }

    def _adopt(
        self, session: Session, seat: str, log: Sequence[HistoryEntry], tenures: Mapping[str, Tenure]
    ) -> None:
        """`log` has the terms since the move."""
        queue = queue_of(session, split_seat(seat)[0], deadline=Deadline(ANSWER_S))
        nodes = {it.holder for it in log if it.holder} | {
            *waiting_nodes(queue.places if queue else (), session.members())
        }
        self._arrivals[seat] = Arrival(seat, log[-1].term, nodes - drained_in(tenures).keys())
        if len(log) < 2 or any(end.at - run.at > _SETTLED_S for end, run in pairwise(log)):
            self._settled.add(seat)

    def _await_arrivals(self, session: Session, *, is_last: bool) -> Obstacle | None:
        """The next service may move once the last one is up. In the end, all must have stayed up."""
        for seat, arrival in self._arrivals.items():
            if (arrival.is_steady and not is_last) or not (obstacle := arrival.look(session)):
                continue
            if arrival.failure:
                self._failure, self._returning = f"{seat} has not come up elsewhere: {arrival.failure}", seat
                return None
            if is_last or not arrival.is_up:
                return Obstacle(
                    f"{self.node} is drained, but must stay up: {obstacle.text}",
                    f"{obstacle.hint}. {self._way_back}",
                )
        return None

    def _give_up(self, patience: Patience) -> None:
        """Only the latest drain of a living node undrains it."""
        node, seat = self.node, self._returning

        def remove_mark(session: Session) -> None:
            if seat not in self._settled and session.status_of([node]).get(node) == "alive":
                _remove_mark(session, node, f"{seat} has not come up elsewhere", self._own_term)
            if is_drained(session, node, soon()):
                raise StillWorking(
                    f"{node} is drained, but {self._failure}",
                    hint=f"see `polity status`. {self._way_back}",
                )

        patience.until(remove_mark)
        back = Return(self._arrivals[seat], node)
        with suppress(StillWorking):
            patience.until(back.look)
        raise StillWorking(
            f"{node} is not drained, because {self._failure}. {back.outcome}",
            hint="`polity status` shows what to correct on the standbys; then drain again",
        )

    def _prepare(self, session: Session) -> None:
        tenures = session.holders(deadline=soon())
        electorate = session.electorate()
        known = {it.name for it in session.members()} | {it.node for it in electorate.voters}
        holders = {it.holder for it in tenures.values() if it.holder and not it.is_paused}
        self.node = _node_named(session, self.node, known | holders)
        if not self._force:
            self._check_dispensable(session, "is not drained", ". --force moves the work all the same")

    def _check_dispensable(self, session: Session, state: str, more: str = "") -> None:
        electorate = session.electorate()
        others = {it.voter for it in electorate.voters if it.node != self.node}
        if not (electorate.is_joint or electorate.is_quorum(others)):
            raise StillWorking(
                f"{self.node} {state}: no quorum is possible without it",
                hint=f"add voters first, so that the others are a quorum without this node{more}",
            )

    def _mark(self, session: Session) -> Obstacle | None:
        """Take the mark in a term of this drain, so that no other drain of the node takes the mark back."""
        node, mark = self.node, mark_of(self.node)
        tenures = session.holders(deadline=soon())
        before = drained_in(tenures).get(node)
        if before is None:
            check_no_pin_on(session, node, tenures, "is not drained", soon())
        if before is not None and before.term == self._new_term:
            return self._step_back_if_needed(session, tenures)
        if not (self._force or before) and (obstacle := self._objection(session, tenures)):
            return obstacle
        if before and not self._reason:
            log = session.tenures(mark, current=before, limit=1, deadline=soon())
            self._reason = log[0].reason if log else ""
        outcome = session.elect(mark, as_node=node, reason=self._reason, deadline=soon())
        tenure = decided(session, Purpose.ELECT, mark, outcome)
        if outcome.verdict is Verdict.WON:
            self._new_term, self._own_term, self._refusal = tenure.term, tenure.term, None
            return self._step_back_if_needed(session, session.holders(deadline=soon()))
        outcome = session.transfer(
            mark, node, term=tenure.term, anew=True, reason=self._reason, deadline=soon()
        )
        self._own_term = decided(session, Purpose.TRANSFER, mark, outcome).term
        if outcome.verdict is not Verdict.TRANSFERRED:
            return Obstacle(f"somebody else is draining or undraining {node}")
        return None

    def _step_back_if_needed(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """A step back whose outcome is unknown must be completed, or it could remove the mark later."""
        if not (self._force or self._refusal):
            self._refusal = self._objection(session, tenures)
        if self._refusal is not None:
            _remove_mark(session, self.node, "another node was drained at the same time", self._new_term)
        return self._refusal

    def _objection(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        return (
            self._lack(session, tenures, "is not drained")
            or self._relief(session, tenures)
            or self._unproven(session, tenures)
        )

    def _unproven(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """While a service is not up on its holder, this node may be the only one on which it can start."""
        reports = read_reports(session, fresh_s=None)
        own = reports.pop(self.node).work if self.node in reports else ()
        fit = {it.role: it for it in own if not (it.failure or it.why) and it.phase != Phase.STOPPED}
        for node, work in ((node, it) for node, report in reports.items() for it in report.work):
            # If the work may still be here, `_blocked` has the better words.
            if work.role not in fit or tenures.get(lock_of(work.seat), VACANT).holder == self.node:
                continue
            is_down = work.role in tenures and tenures[work.role].holder in (None, node)
            may_return = fit[work.role].phase != Phase.UP and (work.is_running or fit[work.role].is_running)
            if work.phase == Phase.STARTING or (work.phase == Phase.UP and work.phase_s < STEADY_S):
                state = "is starting"
            elif work.failure and is_down and may_return:
                state = "has failed to start"
            else:
                continue
            return Obstacle(
                f"{self.node} is not drained: it stands by for {work.role}, which {state} on {node}",
                hint=f"wait until {work.role} is up; `polity status` shows what it is waiting for",
            )
        return None

    def _relief(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Whether a service counts on a standby here just now.

        Else two drains could wait for each other, or this one could leave the service without any run.
        """
        alive = {it.name for it in session.members() if it.status == "alive"}
        drained = drained_in(tenures).keys() - {self.node}
        is_moving = bool(drained) or self._is_counted_on
        for role, use in uses_in(tenures).items():
            if use.kind is not Kind.SERVICE or self.node not in alive or tenures.get(role, VACANT).is_paused:
                continue
            if self._stands_by(session, role):
                self._stood_by[role] = Deadline(REJOIN_S)
            is_standby = role in self._stood_by and self._stood_by[role].left_s() > 0
            for seat in (seat_name(role, number + 1) for number in range(use.seats)):
                tenure = tenures.get(seat, VACANT)
                if tenure.holder == self.node:
                    is_starting = is_moving and self._is_new(session, seat, tenure)
                    why = "is about to start here" if is_starting else ""
                elif tenure.holder in drained or (tenure.is_leased and tenure.holder not in alive):
                    why = f"is leaving {tenure.holder}" if is_standby else ""
                else:
                    why = "has no holder" if is_standby and is_moving and tenure.is_vacant else ""
                if why:
                    self._is_counted_on = True
                    return Obstacle(
                        f"{self.node} is not drained: it stands by for {role}, which {why}",
                        hint=f"wait until {role} runs again; `polity status` shows what it is waiting for",
                    )
        return None

    def _is_new(self, session: Session, seat: str, tenure: Tenure) -> bool:
        """Whether a run has won this tenure and has no lease yet. It would give the role back at a mark."""
        if not tenure.is_leased or any(
            it.term >= tenure.term for it in session.leases(seat, deadline=soon())
        ):
            return False
        return not self._lapses.has_lapsed(session, seat, tenure, soon())

    def _stands_by(self, session: Session, role: str) -> bool:
        queue = queue_of(session, role, deadline=Deadline(ANSWER_S))
        return queue is not None and any(place.node == self.node for place in queue.places)

    def _note_stopping(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """Find commands that lost their roles before this drain looked, as by an earlier drain."""
        listed = None
        with suppress(NoQuorum):  # voters of earlier versions list no leases
            listed = [it for leases in session.list_leases(deadline=Deadline(ANSWER_S)) for it in leases]
        named = [it for it in listed or () if it.role != ELECTORATE]
        own = (it for it in named if it.node == self.node)
        self._seen |= {(it.role, it.term) for it in own if not (is_place(it.role) or is_lock(it.role))}
        if named == listed:
            return
        # A list that does not fit into a message loses the shortest leases, and those are the ones sought.
        self._asked |= {(it.role, it.term) for it in named}
        for role, tenure in roles_in(tenures).items():
            if not tenure.released and tenure.term > 1 and (role, tenure.term) not in self._asked:
                leases = session.leases(role, deadline=soon())
                self._seen |= {(role, it.term) for it in leases if it.node == self.node and it.left_s}
                self._asked.add((role, tenure.term))

    def _blocked(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Not even --force frees a work lock."""
        seats = {lock_of(role): role for role in roles_in(tenures)}
        for name in filter(is_lock, tenures):
            is_kept = self.kept is not None and name == lock_of(self.kept[0])
            may_be_here = tenures[name].holder == self.node or not tenures[name].released
            if (
                may_be_here
                and not is_kept
                and node_with_work(session, name, tenures[name], soon()) == self.node
            ):
                return blocked(seats.get(name, name), self.node)
        found = strays(session, [seats[name] for name in seats.keys() & tenures.keys()], soon())
        return next((blocked(role, node) for role, node in found if node == self.node), None)

    def _empty(self, session: Session, *, has_looked: bool = False) -> Obstacle | None:
        """Move one role at a time. Finish when two looks in a row find the mark and no work of the node.

        A look takes time. Work that ends during the first may have left a nested run (`run/nesting.py`).
        """
        node = self.node
        for role, move in list(self._moves.items()):
            if obstacle := self._await_move(session, role, move):
                return obstacle
            del self._moves[role]
        if self._failure:
            return None
        tenures = session.holders(deadline=soon())
        drained, uses = drained_in(tenures), uses_in(tenures)
        if node not in drained:
            raise StillWorking(f"{node} was undrained meanwhile", hint="`polity status` shows its work")
        check_no_pin_on(session, node, tenures, "is drained, but must stay up", soon())
        held = {
            role: it
            for role, it in roles_in(tenures).items()
            if it.holder == node and (role, it.term) != self.kept
        }
        self._seen |= {(role, it.term) for role, it in held.items()}
        for role in held:  # the recall has not taken effect, or the role was forced back
            self._arrivals.pop(role, None)
        if not self._force:
            self._adopt_failures(session, tenures)
        if not held and (obstacle := self._blocked(session, tenures)):
            return obstacle
        if not has_looked and (
            (obstacle := self._await_arrivals(session, is_last=not held)) or self._failure
        ):
            return obstacle
        if not held:
            self._note_stopping(session, tenures)
            for role, term in sorted(self._seen - self._ended - {self.kept}):
                self._moves[role] = _Move(term)
                return Obstacle(f"{role} is leaving {node}", hint="wait longer with --timeout")
            if not has_looked:
                return self._empty(session, has_looked=True)
            self._check_dispensable(session, "is drained, but must stay up")
            return self._lack(session, tenures, "is drained, but must stay up")
        waits, elected = [], []
        has_job = any(uses[role].kind is Kind.JOB for role in held.keys() & uses.keys())
        in_use = services_in_use(session, node, held) if has_job and not self._force else {}
        for role, tenure in held.items():
            use = uses.get(role) or uses.get(split_seat(role)[0])
            kind = use and use.kind
            if not (self._force or kind is Kind.SERVICE or is_held_by_run(session, role, tenure, soon())):
                if wait_for_runs(session, role, tenure.emptied(b""), ended_up_to=0, deadline=soon()).left_s:
                    waits.append(f"{role} still runs")  # with --keep, or by an earlier version
                else:
                    elected.append(role)
            elif job := in_use.get(split_seat(role)[0]):
                waits.append(f"{role} is needed by the job {job}")
            elif why := self._move(session, role, tenure, kind, drained):
                waits.append(f"{role} {why}")
            else:
                return Obstacle(f"{role} is leaving {node}")
        if not waits:
            if (obstacle := self._await_arrivals(session, is_last=True)) or self._failure:
                return obstacle
            raise StillWorking(
                f"{node} is drained, but holds {', '.join(elected)} without a run",
                hint="give each role to another node with `polity transfer`, or empty them with --force",
            )
        return Obstacle(
            f"{node} is drained, but {'; '.join(waits)}",
            hint="wait longer with --timeout, or start a standby. --force stops what still runs",
        )

    def _move(
        self, session: Session, role: str, tenure: Tenure, kind: Kind | None, drained: Collection[str]
    ) -> str:
        """Take one role from the node, or return why not.

        This is a recall and no transfer, so that the queue passes over a standby that has just failed.
        """
        reason, move = reasons.drained(self._reason), _Move(tenure.term)
        if self._lapses.has_lapsed(session, role, tenure, soon()):
            reason = reasons.lease_over(self.node)
        elif not self._force:
            if tenure.slot != tenure.after_slot:
                return f"still runs for the slot {tenure.slot}"
            if kind is Kind.JOB:
                return "still runs"
            standbys = self._standbys.setdefault(role, Standbys(role))
            if not standbys.is_one_ready(session, drained):
                return standbys.obstacle
            if kind is Kind.SERVICE:
                self._arrivals[role] = Arrival(role, tenure.term, standbys.nodes, standbys.reporting)
            del self._standbys[role]
            left_s = max(it.left_s for it in session.leases(role, deadline=soon()))
            move = _Move(tenure.term, Deadline(left_s + 2 * FIRST_LEASE_S))
        outcome = session.recall(role, term=tenure.term, if_slot=tenure.slot, reason=reason, deadline=soon())
        if outcome.verdict is not Verdict.NO_QUORUM:
            self._moves[role] = move if outcome.verdict is not Verdict.GUARD else _Move(tenure.term)
        decided(session, Purpose.RECALL, role, outcome)
        if outcome.verdict is not Verdict.RECALLED:
            return "is changing hands"
        self.moved.append(role)
        return ""

    def _await_move(self, session: Session, role: str, move: _Move) -> Obstacle | None:
        leaving = Obstacle(f"{role} is leaving {self.node}", hint="wait longer with --timeout")
        is_expected = move.start_by is not None and move.start_by.left_s() > 0
        # With hooks, each query to a quorum would widen the gap.
        if is_expected and has_local_queues(session, soon()):
            hint = queue_of(session, role, deadline=soon())
            if hint and hint.tenure.term > move.term >= hint.lease_term and not hint.tenure.is_paused:
                return leaving
        tenure = session.tenure_of(role, deadline=soon())
        if tenure.term == move.term:
            return None  # the recall has not taken effect, but it still may
        if move.start_by is None or tenure.is_paused:
            wait = wait_for_runs(session, role, tenure, ended_up_to=0, deadline=soon())
            if wait.left_s and wait.term <= move.term:
                return leaving
        # The successor takes its lease after the earlier command has ended.
        elif max(it.term for it in session.leases(role, deadline=soon())) <= move.term:
            if is_expected:
                return leaving
            if role in self._arrivals:
                self._failure, self._returning = f"no standby has started {role}", role
                return None
            raise StillWorking(
                f"{role} was stopped on {self.node}, and no standby has started it",
                hint=f"see `polity status`. {self._way_back}",
            )
        self._ended.add((role, move.term))
        return None

    def _lack(self, session: Session, tenures: Mapping[str, Tenure], state: str) -> Obstacle | None:
        """Whether the quorum needs the node. The marks in `tenures` must be older than this roll call."""
        out = {*drained_in(tenures), self.node}
        found = voter_list(session, deadline=soon())
        voters = [it for it in found.voters if it.enrolled]
        rest = [it for it in voters if it.counts and it.node not in out]
        if all(it.node != self.node for it in voters) or found.electorate.is_quorum(
            {bytes.fromhex(it.voter) for it in rest}
        ):
            return None
        away = [
            f"{it.node} {'is drained' if it.node in out else _absence(it)}"
            for it in voters
            if it.node != self.node and it not in rest
        ]
        return Obstacle(
            f"{self.node} {state}: {', '.join(['the other voters are too few for a quorum', *away])}",
            hint="repair those voters first, or undrain them once their maintenance is over",
        )


def _has_failed(end: HistoryEntry) -> bool:
    """Whether a run has given its role back although nobody had asked it to stop."""
    ending = reasons.ending_of(end.reason)
    is_by_run = ending.cause not in (reasons.Cause.LEASE_OVER, reasons.Cause.HOLDER_GONE)
    return end.holder is None and is_by_run and ending.is_unplanned


def _absence(voter: VoterStatus) -> str:
    return f"cannot write ({voter.disk_fault})" if voter.disk_fault else "does not answer"


def undrain(session: Session, node: str | None, reason: str, deadline: Deadline) -> tuple[str, bool]:
    """Return the node's name, and whether it was drained. Raises PolityError."""
    typed = "" if node is None else check_name(node, "node name", MAX_NODE_BYTES)
    known = {it.name for it in session.members()}
    known |= {it.node for it in session.electorate(deadline=deadline).voters}
    if typed and typed not in known:  # Serf forgets a node after a day
        known |= drained_in(session.holders(deadline=deadline)).keys()
    name = _node_named(session, typed, known)
    return name, _remove_mark(session, name, reason, deadline=deadline)


def _remove_mark(
    session: Session, node: str, reason: str, term: int | None = None, deadline: Deadline | None = None
) -> bool:
    """The recall is final, so that no drain whose outcome is unknown marks the node later."""
    mark = mark_of(node)
    outcome = session.recall(mark, term=term, final=True, reason=reason, deadline=deadline or soon())
    decided(session, Purpose.RECALL, mark, outcome)
    return outcome.verdict is Verdict.RECALLED


def _node_named(session: Session, typed: str, known: Collection[str]) -> str:
    nodes = sorted(known)
    node = known_as(typed, nodes) if typed else session.node
    if typed and node not in nodes:
        alive = sorted(it.name for it in session.members())
        raise BadInput(f"no node is called {typed}", hint=f"Serf knows {', '.join(alive)}")
    return node
