"""The first half of `polity run`, up to the moment when the command may start:

1. Take the lock by which a node runs one command per role at a time, and fork the watchdog.
2. Win the role in a new term, which belongs to this run alone.
3. Wait until the earlier command, on this or another node, has ended (`run/handover.py`).
4. Have a quorum confirm the role.

If the role is lost on the way, this starts over. With --wait it also tries again after a lost election or a
missing quorum (`run_waiting.py`).

While this process may hold the role, the run file (`voter/run_locks.py`) names it. So an agent or the next
run can give the role back if this process is killed.
"""

import signal
from collections.abc import Callable
from contextlib import suppress
from math import ceil
from time import monotonic, sleep

from polity_cli.cli import terminal
from polity_cli.cli.arguments import Options
from polity_cli.cli.command import Invocation, with_session
from polity_cli.cli.interruption import Interruption
from polity_cli.cli.operation import decide
from polity_cli.cli.progress import Progress
from polity_cli.cli.run_waiting import StandBy
from polity_cli.client.explain import slot_taken
from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.operation import Purpose, Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import (
    BadInput,
    Busy,
    FoundingRefused,
    LostElection,
    NoQuorum,
    PolityError,
    SlotTaken,
    Unfit,
)
from polity_cli.membership.first_election import elect_or_found
from polity_cli.run import left_over
from polity_cli.run.handover import is_run_here, lease_left_s, wait_for_runs
from polity_cli.run.held_role import LONGEST_ASK_S, HeldRole
from polity_cli.run.job import Job
from polity_cli.run.slots import not_run
from polity_cli.run.watchdog_link import WatchdogLink
from polity_cli.system.clock import boottime_s
from polity_cli.voter.run_locks import RunLock, has_runner, lock_run

_RETRY_S = 1.0
_LOCK_POLL_S = 0.2
_LOOKS = 5
"""How many times to wait for the holder of the role to use its slot, before its lease is looked at."""
_NEW_TERM = "polity run begins a term of its own"
"""The reason logged when a node transfers a role to itself, unless the user gives one."""


def not_started() -> PolityError:
    """The error of a run that was interrupted before its command started."""
    return PolityError("interrupted; nothing was started")


class _Holder:
    """The node that holds the role while this run waits for a slot."""

    def __init__(self, job: Job, longest_ask_s: float) -> None:
        self._job = job
        self._longest_ask_s = longest_ask_s
        self._looks_left = _LOOKS
        self._lease_left_s = float("inf")

    def may_leave_slot(self, session: Session, held: Tenure | None) -> bool:
        """Whether the holder may be a run that leaves our slot free, because it has not used any slot yet.

        For the first few looks, assume so. Then look at the holder's lease: a run that stops before its
        command has a lease and does not renew it. A command without a slot renews its lease, and a node that
        was elected by hand has none.
        """
        if not self._job.slot or held is None or held.slot != held.after_slot:
            return False
        self._looks_left -= 1
        if self._looks_left >= 0:
            return True
        before_s = self._lease_left_s
        self._lease_left_s = lease_left_s(session, self._job.role, held, timeout_s=self._longest_ask_s)
        return 0 < self._lease_left_s <= before_s


class Acquisition:
    """Acquires the role of a job.

    If that fails, `held` is the role to give back, if any, and `is_free` says that no command runs for it.
    """

    def __init__(self, job: Job, options: Options, watchdog: WatchdogLink) -> None:
        self._job = job
        self._options = options
        self._watchdog = watchdog
        # Allow slow voters much time, because giving up would give the role back. But leave the command half
        # of its grace, which it needs until the next confirmation.
        self._longest_ask_s = max(LONGEST_ASK_S, min(options.timeout, job.bounds.grace_s / 2))
        self._lock: RunLock | None = None
        self._ended_up_to = 0
        """No command of this node runs for this term or an earlier one."""
        self._earlier_until_s = 0.0
        """When all commands of terms before ours must have ended, by `boottime_s`; 0 until that is known."""
        self._holder = _Holder(job, self._longest_ask_s)
        # SIGUSR1 and SIGUSR2 are for the command, which does not run yet.
        self.interruption = Interruption(signal.SIGUSR1, signal.SIGUSR2)
        self.progress = Progress(verbose=options.verbose, started=monotonic())
        self._stand_by = StandBy(job, options, self.interruption, self.progress)
        self.node = ""
        self.held: HeldRole | None = None
        self._later: list[Callable[[], None]] = []

    @property
    def is_free(self) -> bool:
        return self.held is not None and self.held.tenure.term <= self._ended_up_to

    def acquire(self) -> HeldRole:
        """Acquire the role, and wait until the command may start. Raises PolityError, Interrupted."""
        try:
            return self._acquire()
        except BaseException:
            self._watchdog.dismiss()
            raise
        finally:
            self._stand_by.close()

    def _acquire(self) -> HeldRole:
        while True:
            if self.interruption.signal:
                raise not_started()
            del self._later[:-1]  # keep the latest only, because a run may stand by for months
            try:
                held = with_session(
                    "run",
                    self._options,
                    self._try,
                    progress=self.progress,
                    interruption=self.interruption,
                    later=self._later,
                )
            except PolityError as error:
                # A refused founding is worth another try, because the missing voters may come.
                is_final = isinstance(error, BadInput | Unfit | SlotTaken)
                is_final &= not isinstance(error, FoundingRefused)
                # An error during the wait for an earlier command must not cost the role that was won, nor its
                # slot.
                has_time = self.held is not None and boottime_s() < self._earlier_until_s
                if is_final or not (self._options.wait or has_time) or self.interruption.signal:
                    raise
                self._watchdog.dismiss()  # it would take memory for as long as this run stands by
                self._stand_by.wait(error, may_give_way=self.held is None)
            else:
                if held is not None:
                    return held

    def remember(self) -> None:
        """Save what the last session has learnt about other voters."""
        for work in self._later[-1:]:
            work()

    def _try(self, invocation: Invocation) -> HeldRole | None:
        """Go through all steps. Returns None if the role was lost on the way."""
        session = invocation.session
        self.node = session.node
        self._job = self._job._replace(
            role=session.names.name_of(self._job.role, deadline=invocation.deadline)
        )
        if (lock := self._lock) is None:
            lock = self._lock = self._take_lock(session, invocation.settings)
            with suppress(OSError):  # the runner tries again, and reports it
                self._watchdog.prepare(self._job, self.node, lock)
        if self.held is None:
            ended_up_to = left_over.clear(session, lock, timeout_s=self._options.timeout)
            self._ended_up_to = max(self._ended_up_to, ended_up_to)
            tenure = self._win(invocation.with_new_deadline(), lock)
            if tenure is None:
                return None
            settings, electorate = invocation.settings, session.electorate()
            self.held = HeldRole(self._job, settings, self.node, tenure, electorate, lock)
            lock.write(self._job.role, tenure.term)  # if the disk is full, the role is given back
            self._earlier_until_s = 0.0
            if note := session.names.note_on_case(self._job.role, tenure):
                terminal.say(f"polity: {note}")
        self._wait_for_earlier_commands(session, self.held)
        return self._confirm(session, self.held)

    def _take_lock(self, session: Session, settings: Settings) -> RunLock:
        """Lock the role's runs on this node. Raises Busy if another run has the lock."""
        role = self._job.role
        place = settings.namespace, session.node, role
        address = next((node.address for node in session.members() if node.name == session.node), "")
        # An agent also has the lock while it gives back the role of a killed run, which takes this long.
        until_s = monotonic() + LONGEST_ASK_S
        while (lock := lock_run(settings.state_dir, *place, agent=address)) is None:
            if self.interruption.signal:
                raise not_started()
            if monotonic() >= until_s or (not self._options.wait and has_runner(*place, agent=address)):
                raise Busy(
                    f"another `polity run` of {role} is under way on {session.node}",
                    hint="only one can run at a time; with --wait, this one waits for its turn",
                )
            self.progress.note(f"another `polity run` of {role} on {session.node}")
            sleep(_LOCK_POLL_S)
        return lock

    def _win(self, invocation: Invocation, lock: RunLock) -> Tenure | None:
        """Win the role in a term of this run alone. Returns None if the role has moved on meanwhile."""
        session, job = invocation.session, self._job
        lock.write(job.role, 0)  # the term is not known yet
        outcome, error = decide(
            invocation,
            Purpose.ELECT,
            job.role,
            lambda: elect_or_found(
                session,
                job.role,
                deadline=invocation.deadline,
                slot=job.slot,
                spares_slot=True,  # it is used when the command begins
                reason=job.reason,
            ),
        )
        tenure = outcome.tenure
        if outcome.verdict in (Verdict.LOST, Verdict.HELD) and tenure and tenure.has_had(job.slot):
            error = slot_taken(job.role, tenure)
        if isinstance(error, LostElection | NoQuorum | SlotTaken):
            lock.clear()  # this election won nothing, and cannot win later
        if isinstance(error, LostElection) and self._holder.may_leave_slot(session, tenure):
            sleep(_RETRY_S)
            return None
        if isinstance(error, SlotTaken):
            error = not_run(session, job.role, job.slot) or error
        if error is not None:
            raise error
        assert tenure is not None
        return tenure if outcome.verdict is Verdict.WON else self._take_over(invocation, lock, tenure)

    def _take_over(self, invocation: Invocation, lock: RunLock, held: Tenure) -> Tenure | None:
        """Begin a new term of a role that this node holds already, by transferring it to itself.

        No other node can win the role in between. Raises Busy if another run on this node has it.
        """
        session, job = invocation.session, self._job
        lock.clear()  # an agent must not give another run's role back if the next question fails
        if is_run_here(session, job.role, held, timeout_s=self._longest_ask_s):
            raise self._busy()
        lock.write(job.role, 0)
        outcome, error = decide(
            invocation,
            Purpose.TRANSFER,
            job.role,
            lambda: session.transfer(
                job.role,
                self.node,
                holder=self.node,
                term=held.term,
                deadline=invocation.deadline,
                anew=True,
                reason=job.reason or _NEW_TERM,
            ),
        )
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            self._leave(lock, outcome.tenure)
            return None
        if error is not None:
            raise error
        return outcome.tenure

    def _wait_for_earlier_commands(self, session: Session, held: HeldRole) -> None:
        while not self.interruption.signal:
            wait = wait_for_runs(
                session,
                self._job.role,
                held.tenure,
                ended_up_to=self._ended_up_to,
                timeout_s=self._longest_ask_s,
            )
            # Only the first answer counts: a holder that renews its lease later finds that it lost the role.
            until_s = boottime_s() + wait.left_s
            self._earlier_until_s = min(self._earlier_until_s or until_s, until_s)
            left_s = self._earlier_until_s - boottime_s()
            if left_s <= 0:
                return
            where = f" on {wait.node}" if wait.node else ""
            self._stand_by.say_once(
                f"{self.node} holds {self._job.role} (term {held.tenure.term}); the command starts once the "
                f"earlier one{where} has ended, in {ceil(left_s)} s at most",
                held.tenure.term,
            )
            sleep(min(left_s, _RETRY_S))
        raise not_started()

    def _confirm(self, session: Session, held: HeldRole) -> HeldRole | None:
        """Have a quorum confirm the role, and use the slot. Returns None if the role was lost."""
        self._ended_up_to = held.tenure.term  # all earlier commands have ended, and this one begins later
        asked_s = boottime_s()
        confirm = held.use_slot if self._job.slot else held.confirm
        now = confirm(session, timeout_s=self._longest_ask_s)
        if held.is_held_in(now):
            return held._replace(tenure=now, confirmed_s=asked_s)
        held.note_end()  # other nodes need not wait for the lease
        self.held = None
        self._leave(held.lock, now)
        return None

    def _leave(self, lock: RunLock, now: Tenure | None) -> None:
        """Clear the run file, as the term is over. Raises Busy if another run on this node has the role."""
        lock.clear()
        if now is not None and now.holder == self.node:
            raise self._busy()

    def _busy(self) -> Busy:
        return Busy(
            f"a command may be running for {self._job.role} on {self.node}, started by a `polity run` that "
            "is not visible from here",
            hint="look in other containers; if that run was killed, try again when its lease is over",
        )
