"""The process of a tie's own unit: it stands by, runs the members for a term, and stands by again at once.

It stands by only while no member is on its node, and the node is fit to run them.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from logging import DEBUG, ERROR, INFO, WARNING

from polity_cli.config.settings import Settings
from polity_cli.errors import NotFounded, PolityError, Unfit
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.lifecycle import Run
from polity_cli.run.reasons import STILL_HERE
from polity_cli.run.reporter import Reporter
from polity_cli.run.unfit import UnfitStandby
from polity_cli.run.work import Ended, Work
from polity_cli.run.work_lock import WorkLock
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.custody import RETRY_S, Custody, Node
from polity_cli.units.definition import Fence
from polity_cli.units.members import UNCHECKED
from polity_cli.units.term import Term
from polity_cli.voter.run_locks import showing_command
from polity_cli.wire.report import Phase

# `add` and `doctor` read these words in the supervisor's status, also across versions. They must not change.
RUNS = "runs"
"""The first word while its node holds the role and the lock."""
STANDS_BY = "standing by"
"""The first words once a quorum has named another holder, or a reason to wait."""
UNFIT = "does not stand by"
BLOCKED = "blocked"
WAS_STOPPED = "was stopped, so this node does not stand by until `systemctl start` or a boot"
"""The last words after a person has stopped a member, or a unit that a member requires."""
_PATROL_S = 2.0
"""How soon a standby finds a member that somebody has started. Each look costs a process."""


class Supervisor(Frontend, Work):
    def __init__(self, node: Node, load_settings: Callable[[], Settings]) -> None:
        super().__init__(node.ending)
        self._node = node
        self._load_settings = load_settings
        self._unfit = UnfitStandby(self)
        self._reporter = Reporter(
            node.client, node.job, node.definition.members, node.definition.fence or Fence.NONE
        )
        self._status = self._noted = ""
        self._timeout_s = 0
        self._term: Term | None = None
        self._patrolled = Stop()

    def serve(self) -> None:
        """Work until the node's `ending` is set. Raises PolityError, also if a member is still here then."""
        node = self._node
        with node.ending.waking(node.waker.wake), closing(self._reporter):
            node.upkeep.begin(self._reporter.on_findings, node.ending)
            self._clear()
            with suppress(PolityError), node.client.session(node.ending, QUERY_TIMEOUT_S) as session:
                self._unfit.withdraw_earlier(session, node.job.role)
            while self._wait_until_fit():
                term = self._stand_by()
                if term is None or not term.is_clear:
                    self._clear()
                node.group.tidy_up()
                if term is not None and term.was_stopped:
                    self._wait_for_start()

    def _clear(self) -> None:
        """End what is here without a term, and then free any lock that this node has."""
        node = self._node
        lock = self._end_members()
        while True:
            try:
                with suppress(NotFounded):
                    lock.clear()
                return
            except PolityError as error:
                self._show(f"waits for the voters: {error}", level=INFO)
            self._rest()
            if node.ending.is_set():
                return

    def _end_members(self) -> WorkLock:
        node, claim = self._node, self._node.watchdog.claim
        custody = Custody(node, claim.timeout_s if claim else 0)
        # With a claim, the earlier supervisor has died at work, and the reset is near.
        if not custody.end(boottime_s() + (0 if claim else node.job.bounds.longest_s), self._on_blocked):
            raise self._still_here()
        node.group.tidy_up()
        return custody.lock

    def _wait_until_fit(self) -> bool:
        """Returns False if the supervisor must end."""
        while not self._node.ending.is_set():
            try:
                self._timeout_s = self._check_fit()
                break
            except Unfit as error:
                self._show(f"{UNFIT}: {error}; {error.hint}", level=WARNING)
                self._note(str(error))
                self._rest()
        self._note("")
        return not self._node.ending.is_set()

    def _check_fit(self) -> int:
        """Return the time-out of the watchdog device, or 0 if the tie needs none. Raises Unfit."""
        self._node.upkeep.check_fit()
        self._node.group.check_cards()
        return self._node.watchdog.timeout_s() if self._node.definition.fence == Fence.WATCHDOG else 0

    def _stand_by(self) -> Term | None:
        """Returns when a term is over, or with None when this node must stand by no longer."""
        node = self._node
        self.stop, self._patrolled, self._term = Stop(node.ending), Stop(node.ending), None
        node.in_background("patrol", partial(self._patrol, self.stop, self._patrolled))
        try:
            with closing(Run(node.job, self, node.client, self, self._load_settings, self._reporter)) as run:
                ended = run.execute()
        except PolityError:
            if not self.stop.is_set():
                raise
            return None
        finally:
            self._patrolled.set()
        if ended.may_run_on:
            raise self._still_here()
        return self._term

    def _patrol(self, standing_by: Stop, over: Stop) -> None:
        with suppress(Unfit):
            while not over.wait(_PATROL_S) and self._check_fit() == self._timeout_s:
                if (stray := self._node.group.find_stray(over)) and not over.is_set():
                    self._report_stray(stray)
                    break
        if not over.is_set():
            standing_by.set()

    def run(self, held: HeldRole) -> Ended:
        node, tenure = self._node, f"{held.job.role} (term {held.tenure.term})"
        # Members may outlive this process, so the next run here must not take them for ended.
        held.note_survivors()
        term = self._term = Term(held, node, Custody(node, self._timeout_s))
        lock = term.take_lock(self.stop, lambda why: self._show(f"holds {tenure}, but {why}", level=INFO))
        if isinstance(lock, Ended):
            return lock
        self._reporter.tell(Phase.STARTING, term=held.tenure.term)  # the wait was no part of the start
        self._patrolled.set()
        self._show(f"{RUNS} {node.definition.text} for {tenure}")
        with showing_command(held.lock.name, held.tenure.term):
            ended = term.run(lock, self._on_blocked)
        if not ended.may_run_on:
            self._show(f"has stopped {node.definition.text}")
        return ended

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        (logger.warning if is_urgent else logger.info)("%s%s", text, hint and f"; {hint}")
        self._show(text)

    def _wait_for_start(self) -> None:
        """After `systemctl stop`, the members stay stopped on this node until one is asked to start."""
        self._show(text := f"{self._node.definition.text} {WAS_STOPPED}")
        self._reporter.tell(Phase.STOPPED)
        while not (self._node.ending.is_set() or self._node.group.was_asked_to_start()):
            self._rest()
            if text and not self._node.ending.is_set():  # a shutdown needs no such message
                logger.warning("%s", text)
                text = ""

    def _rest(self) -> None:
        """A node that does not stand by must not run a member either."""
        node = self._node
        if not node.ending.wait(RETRY_S) and (stray := node.group.find_stray(node.ending)):
            self._report_stray(stray)
            self._end_members()

    def _report_stray(self, found: str) -> None:
        text = f"{found}, although this node does not hold {self._node.job.role}"
        logger.error("%s. Stopping it", text)
        self._node.group.note_stray(text)

    def _on_blocked(self, left: str) -> None:
        if not left:
            self._note("")
            return
        self._show(f"{BLOCKED}: {left}", level=ERROR)
        self._note(left, is_here=not left.startswith(UNCHECKED))

    def _still_here(self) -> Unfit:
        return Unfit(f"{self._node.definition.text} may still be on this node")

    def _note(self, why: str, *, is_here: bool = False) -> None:
        """Tell `polity status` why this node does not stand by; "" if it does.

        The voters get a short note too, because a node with a hook has no report.
        """
        self._reporter.tell(Phase.BLOCKED if is_here else Phase.UNFIT if why else Phase.STANDBY, why)
        why = STILL_HERE * is_here + why
        earlier, self._noted = self._noted, why
        if why or self._unfit.is_noted:
            with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
                self._reporter.connect(session, self._node.job.role)
                if why != earlier or not why:
                    self._unfit.withdraw(session)
                if why:
                    self._unfit.on_unfit(session, self._node.job, why)

    def _show(self, status: str, level: int = DEBUG) -> None:
        """Also logs a status that is new."""
        if status != self._status:
            self._status = status
            logger.log(level, "%s", status)
        self._node.show(status)
