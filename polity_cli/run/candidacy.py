"""Wins a role for a run, in a term that no other run shares."""

from time import sleep

from polity_cli.client.explain import error_of, slot_taken
from polity_cli.client.session import Session
from polity_cli.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import Busy, FoundingRefused, LostElection, NoQuorum, SlotTaken

# `elect_or_found` imports this late, and by then an upgrade may have replaced the files of a waiting run.
from polity_cli.membership import founding  # noqa: F401
from polity_cli.membership.first_election import elect_or_found
from polity_cli.run.frontend import Frontend
from polity_cli.run.handover import is_run_here, lease_left_s
from polity_cli.run.job import Job
from polity_cli.run.slots import not_run
from polity_cli.system.clock import Deadline
from polity_cli.voter.run_locks import RunLock

_FOUNDING_RETRY_S = 0.4
_HOLDER_POLL_S = 1.0
_POLLS_BEFORE_LEASE = 5
"""How many times to wait for the holder to use its slot, before its lease is read."""
_NEW_TERM = "polity run begins a term of its own"
"""The reason in the role's log when a node transfers the role to itself, unless the user gives a reason."""


class Candidacy:
    """The elections of one run."""

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._polls_left = _POLLS_BEFORE_LEASE
        self._lease_left_s = float("inf")

    def win(self, session: Session, job: Job, lock: RunLock) -> Tenure | None:
        """Win the role. Returns None if the caller should try again at once. Raises PolityError."""
        deadline = Deadline(job.timeout_s)
        lock.write(job.role, 0)  # the term is not known yet
        try:
            outcome = self._elect(session, job, deadline)
        except NoQuorum:
            lock.clear()
            raise
        tenure = outcome.tenure
        error = error_of((Purpose.ELECT, job.role), outcome, session.electorate(), session.last_members)
        if outcome.verdict in (Verdict.LOST, Verdict.HELD) and tenure and tenure.has_had(job.slot):
            error = slot_taken(job.role, tenure)
        if isinstance(error, LostElection | NoQuorum | SlotTaken):
            lock.clear()  # this election won nothing, and cannot win later
        if isinstance(error, LostElection) and self._holder_may_spare_slot(session, job, tenure):
            sleep(_HOLDER_POLL_S)
            return None
        if isinstance(error, SlotTaken):
            error = not_run(session, job.role, job.slot) or error
        if error is not None:
            raise error
        assert tenure is not None
        if outcome.verdict is Verdict.WON:
            return tenure
        return self._start_term(session, job, lock, tenure, deadline)

    def _elect(self, session: Session, job: Job, deadline: Deadline) -> Outcome:
        """Stand for the role. A job that may wait retries quickly while a new cluster's voters start."""
        while True:
            try:
                # The slot is spared here, and used just before the command starts.
                return elect_or_found(
                    session, job.role, deadline=deadline, slot=job.slot, spares_slot=True, reason=job.reason
                )
            except (NoQuorum, FoundingRefused) as error:
                if not job.wait or deadline.left_s() <= _FOUNDING_RETRY_S or self._frontend.should_stop():
                    raise
                self._frontend.show_progress(str(error))
                sleep(_FOUNDING_RETRY_S)

    def _start_term(
        self, session: Session, job: Job, lock: RunLock, held: Tenure, deadline: Deadline
    ) -> Tenure | None:
        """Start a new term of a role that this node already holds, by a transfer to this node.

        No other node can win the role in between. Raises Busy if another run on this node uses the role.
        """
        lock.clear()  # an agent must not give another run's role back if the next query fails
        if is_run_here(session, job.role, held, Deadline(job.query_timeout_s)):
            raise _busy(job.role, session.node)
        lock.write(job.role, 0)
        outcome = session.transfer(
            job.role,
            session.node,
            holder=session.node,
            term=held.term,
            deadline=deadline,
            anew=True,
            reason=job.reason or _NEW_TERM,
        )
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            leave_term(lock, job.role, session.node, outcome.tenure)
            return None
        if error := error_of((Purpose.TRANSFER, job.role), outcome, session.electorate()):
            raise error
        return outcome.tenure

    def _holder_may_spare_slot(self, session: Session, job: Job, held: Tenure | None) -> bool:
        """Whether the holder might still give up without using this job's slot.

        The first few polls assume so. After that the holder's lease decides: a run that stalled before its
        command has a lease and does not renew it, a command without a slot renews its lease, and a node that
        was elected by hand has no lease.
        """
        if not job.slot or held is None or held.slot != held.after_slot:
            return False
        self._polls_left -= 1
        if self._polls_left >= 0:
            return True
        before_s = self._lease_left_s
        self._lease_left_s = lease_left_s(session, job.role, held, Deadline(job.query_timeout_s))
        return 0 < self._lease_left_s <= before_s


def leave_term(lock: RunLock, role: str, node: str, current: Tenure | None) -> None:
    """Clear the run file, because the term is over. Raises Busy if another run on `node` has the role now."""
    lock.clear()
    if current is not None and current.holder == node:
        raise _busy(role, node)


def _busy(role: str, node: str) -> Busy:
    return Busy(
        f"a command may be running for {role} on {node}, started by a `polity run` that is not visible from "
        "here",
        hint="check other containers; if that run was killed, try again when its lease is over",
    )
