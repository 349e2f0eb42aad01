"""Runs the election for a role, and ensures that each run gets a term of its own."""

from polity_cli.core.client.explain import error_of, slot_taken
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.endings import NOT_STARTED, Cause
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.request import ElectionRequest, ElectionResult
from polity_cli.core.election.steps import run_election
from polity_cli.core.operations.gate import is_crowded
from polity_cli.core.operations.holder_kinds import is_held_by_election, may_expire
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.operations.starting_agents import RETRY_S
from polity_cli.errors import Busy, FoundingRefused, LostElection, NoQuorum, SlotTaken
from polity_cli.hints import ITS_COMMAND, Hint
from polity_cli.roles.run.conflicts import HolderInDoubt, elected_here_error, lost_election_error
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.handover import has_other_local_run
from polity_cli.roles.run.reasons import RUN_STARTS, lease_over
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.slots.clocks import check_not_run_in_other_zone
from polity_cli.roles.run.slots.runs import finished_slot_error, slot_not_run_error, slot_paused_error
from polity_cli.roles.run.slots.slot_user import noted
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.roles.run.takeover import HolderWatch, LeaseVerdict, gives_up_on, seems_alive
from polity_cli.roles.run.use import check_no_election
from polity_cli.system.clock import Deadline


class Candidacy:
    """Runs the elections of one run. After a lost election, `winning_tenure` is the winner's tenure."""

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._watches: dict[str, HolderWatch] = {}
        """The lease observer for each seat name."""
        self._first_seen_held: dict[str, Tenure] = {}
        """For a lock without --wait: the tenure in which each seat was first found taken."""
        self.winning_tenure: Tenure | None = None

    def win(self, session: Session, spec: RunSpec, lock: RunLock) -> Tenure | None:
        """Win the role. Returns None if the caller should try again at once. Raises PolityError."""
        if done := finished_slot_error(session, spec):
            raise done
        deadline = Deadline(spec.timeout_s)
        if taken := self._first_seen_held.get(spec.role):
            # Only read the role, because an election would win it if the holder has finished.
            outcome = session.query(spec.role, deadline=deadline)
            current = answered(spec.role, outcome, session.voter_list())
            if current.term == taken.term:
                return self._take_over_or_lose(session, spec, lock, outcome)
            if current.holder != session.node and not _was_abandoned(session, spec, taken, current):
                raise _already_held_error(spec, taken)
        return self._request_role(session, spec, lock, deadline)

    def _request_role(
        self, session: Session, spec: RunSpec, lock: RunLock, deadline: Deadline
    ) -> Tenure | None:
        """Hold an election. Return the tenure that was won, or None if the caller should try again."""
        lock.write(spec.role, 0)  # the term is not known yet
        try:
            outcome, error = self._elect(session, spec, deadline)
        except NoQuorum:
            lock.clear()
            raise
        if _is_superseded(outcome):
            return None
        tenure = outcome.tenure
        # An election checks the slot only if the role is vacant, but waiting for a used slot is pointless.
        if (
            outcome.verdict in (Verdict.LOST, Verdict.HELD)
            and tenure
            and tenure.has_had(slot_name(spec.slot))
        ):
            error = slot_taken(spec.role, tenure)
        if isinstance(error, LostElection | NoQuorum | SlotTaken):
            lock.clear()  # this election won nothing, and cannot win later
        if isinstance(error, LostElection):
            return self._take_over_or_lose(session, spec, lock, outcome)
        if isinstance(error, SlotTaken):
            error = (
                slot_not_run_error(session, spec, tenure) or error
            )  # a used slot may still have had no run
        if error is not None:
            raise error
        assert tenure is not None
        if outcome.verdict is Verdict.WON:
            return tenure
        # HELD: the term predates this run, which needs a fencing token of its own.
        return self._start_term(session, spec, lock, tenure, deadline)

    def _elect(self, session: Session, spec: RunSpec, deadline: Deadline) -> ElectionResult:
        """Request the role. With --wait, retry quickly while the voters of a new cluster start."""
        request = ElectionRequest(
            spec.role,
            noted(spec, spec.reason),
            slot=slot_name(spec.slot),
            leaves_slot_free=True,  # it is marked as used just before the command starts
            leased=not spec.keep,
            mark=spec.mark,
            checks_eligibility=False,
            notes_holder=False,
        )
        while True:
            try:
                return run_election(session, request, deadline)
            except (NoQuorum, FoundingRefused) as error:
                # Quick retries would block the local commands that wait for their turn
                # (`core/operations/gate.py`). Leave the retry to the standby loop, which does not.
                if is_crowded(session):
                    raise
                if not spec.wait or deadline.left_s() <= RETRY_S or self._frontend.stop.is_set():
                    raise
                self._frontend.show_progress(str(error))
                self._frontend.stop.wait(RETRY_S)

    def _start_term(
        self, session: Session, spec: RunSpec, lock: RunLock, held: Tenure, deadline: Deadline
    ) -> Tenure | None:
        """Start a new term of a role that this node already holds, by a transfer to this node.

        No other node can win the role in between. Raises Busy if another run on this node uses the role,
        and BadInput if the node was elected.
        """
        lock.clear()  # if the next query fails, the agent must not release a role that another run is using
        if has_other_local_run(session, spec.role, held, Deadline(spec.query_timeout_s)):
            raise _invisible_run_error(spec.role, session.node)
        check_no_election(session, spec, held)
        if spec.would_end_election and lock.earlier_halt is None:
            role = split_seat(spec.role)[0] if spec.seat > 1 else spec.role
            if is_held_by_election(session, role, spec.role, held, Deadline(spec.query_timeout_s)):
                raise elected_here_error(spec.role, held)
        self._frontend.before_own_term(session, spec.role, held)
        lock.write(spec.role, 0)
        outcome = session.transfer(
            spec.role,
            session.node,
            holder=session.node,
            term=held.term,
            deadline=deadline,
            anew=True,
            leased=not spec.keep,
            mark=spec.mark,
            reason=noted(spec, spec.reason or RUN_STARTS),
        )
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            # `held` has ended since the election, perhaps because another local run started a term first.
            leave_term(lock, spec.role, session.node, outcome.tenure)
            return None
        return _tenure_after_transfer(session, spec, outcome)

    def _take_over_or_lose(
        self, session: Session, spec: RunSpec, lock: RunLock, lost: Outcome
    ) -> Tenure | None:
        """Take over if the holder's lease has expired and the job allows it, or raise LostElection."""
        held = lost.tenure
        assert held is not None
        if skipped := slot_paused_error(spec, held):
            raise skipped
        check_not_run_in_other_zone(session, spec, held)
        if not (spec.wait or spec.is_job):
            self._first_seen_held.setdefault(spec.role, held)
        state = self._evaluate_holder(session, spec, held)
        if state is LeaseVerdict.LAPSED and _may_take_over(spec, held):
            return self._take_over(session, spec, lock, held)
        self.winning_tenure = held
        is_in_doubt = state is LeaseVerdict.UNKNOWN and self._is_worth_a_retry(session, spec, held)
        raise lost_election_error(session, spec, lost, HolderInDoubt if is_in_doubt else LostElection)

    def _evaluate_holder(self, session: Session, spec: RunSpec, held: Tenure) -> LeaseVerdict:
        """Determine whether the holder is alive. Query the voters only if that affects this job."""
        if gives_up_on(session, spec, spec.role, held):
            return LeaseVerdict.STAYS
        # A renewal shows only between two readings, so keep the same watch for the whole term.
        if spec.role not in self._watches or self._watches[spec.role].term != held.term:
            self._watches[spec.role] = HolderWatch(held.term, spec.bounds)
            if _may_leave_slot_free(spec, held):
                return LeaseVerdict.UNKNOWN  # most holders use their slot in a moment
        # Without --wait, giving up on a holder that has used no slot could leave this slot without a run.
        if _may_take_over(spec, held) or (_may_leave_slot_free(spec, held) and not spec.wait):
            return self._watches[spec.role].evaluate(session, spec.role, held, Deadline(spec.query_timeout_s))
        return LeaseVerdict.STAYS

    def _is_worth_a_retry(self, session: Session, spec: RunSpec, held: Tenure) -> bool:
        """Return whether to keep checking a holder that may be dead.

        A plain lock that does not wait believes Serf. The holder's next renewal would be better evidence, but
        every refusal would then take seconds.

        A non-waiting Python block (`BlockSpec`) normally gives up, because a later block takes over once the
        lease expires. If the holder died before it recorded a lease, nothing expires, and only one
        `HolderWatch` that observes it for long enough can tell.
        """
        if spec.takes_over_by_default and not spec.wait:
            return not seems_alive(session, held.holder)
        if not spec.is_block or spec.wait or _may_leave_slot_free(spec, held):
            return True
        return not (seems_alive(session, held.holder) or self._watches[spec.role].has_seen_lease)

    def _take_over(self, session: Session, spec: RunSpec, lock: RunLock, held: Tenure) -> Tenure | None:
        """Transfer the role to this node. Returns None if its term or its slot has changed meanwhile."""
        lock.write(spec.role, 0)
        outcome = session.transfer(
            spec.role,
            session.node,
            holder=held.holder,
            term=held.term,
            if_slot=held.slot,
            deadline=Deadline(spec.timeout_s),
            anew=True,
            leased=not spec.keep,
            mark=spec.mark,
            reason=noted(spec, lease_over(held.holder) + (f": {spec.reason}" if spec.reason else "")),
        )
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            lock.clear()
            return None
        won = _tenure_after_transfer(session, spec, outcome)
        if won is None:
            return None
        text = f"{session.node} is taking over {spec.role} from {held.holder}, whose lease has expired"
        if held.has_used_slot:
            text += "; " + ITS_COMMAND + f" for the slot {held.slot} was interrupted"
        self._frontend.report(text, is_urgent=True)
        return won


def _was_abandoned(session: Session, spec: RunSpec, taken: Tenure, current: Tenure) -> bool:
    """Return whether the holder of `taken` died or never started, and no run has had the role since.

    A node that reboots releases the roles of its dead runs, often before their leases have expired.
    """
    if current.term != taken.term + 1:
        return False
    log = session.tenures(spec.role, current=current, limit=1, deadline=Deadline(spec.query_timeout_s))
    return any(
        entry.reason.startswith(NOT_STARTED) or entry.ending.cause in (Cause.KILLED, Cause.LEASE_OVER)
        for entry in log
        if entry.term == current.term
    )


def _already_held_error(spec: RunSpec, taken: Tenure) -> LostElection:
    assert taken.holder is not None
    return LostElection(
        f"{taken.holder} held {spec.role} (term {taken.term}) when this node requested it",
        holder=taken.holder,
        term=taken.term,
        hint=Hint(
            "to run the command after the holder has finished, use --wait-for",
            for_library="to get the lock after the holder has finished, pass wait=True",
        ),
    )


def _may_take_over(spec: RunSpec, held: Tenure) -> bool:
    return spec.takes_over and may_expire(held)


def _may_leave_slot_free(spec: RunSpec, held: Tenure) -> bool:
    """Return whether the holder has used no slot yet, and so may leave this job's slot free."""
    return spec.is_job and held.slot == held.after_slot and not held.is_paused


def _tenure_after_transfer(session: Session, spec: RunSpec, outcome: Outcome) -> Tenure | None:
    """Return the tenure that a transfer acquired, or None if it has already ended. Raises PolityError."""
    if _is_superseded(outcome):
        return None
    if error := error_of((Purpose.TRANSFER, spec.role), outcome, session.voter_list()):
        raise error
    return outcome.tenure


def _is_superseded(outcome: Outcome) -> bool:
    """Return whether the role has changed again, which makes the operation's unknown outcome irrelevant."""
    return outcome.verdict is Verdict.UNKNOWN and outcome.tenure is not None


def leave_term(lock: RunLock, role: str, node: str, current: Tenure | None) -> None:
    """Clear the run file, because the term is over. Raises Busy if another run on `node` has the role now."""
    lock.clear()
    if current is not None and current.holder == node:
        raise _invisible_run_error(role, node)


def _invisible_run_error(role: str, node: str) -> Busy:
    return Busy(
        Hint("a command may be running", for_library="work may be in progress")
        + f" for {role} on {node}, "
        + Hint("started by a `polity run`", for_library="in a process")
        + " that is not visible from here",
        hint="check other containers; if that process was killed, try again after its lease expires",
    )
