"""The process of a tie's own unit: it stands by, runs the members for a term, and stands by again at once.

It stands by only while no member is on its node, and the node is fit to run them. So it first ends what it
finds there, unless it adopts the members (`adoption.py`) or inherits them (`inheritance.py`).
"""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from logging import INFO, WARNING

from polity_cli.client.session import Session
from polity_cli.config.settings import Settings
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import Busy, NotFounded, PolityError, Unfit
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.lifecycle import Run
from polity_cli.run.run_locks import showing_command
from polity_cli.run.runner import UNHEALTHY
from polity_cli.run.work import Ended, Work
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.definition import Fence
from polity_cli.units.supervisor import adoption
from polity_cli.units.supervisor.adoption import Adoption
from polity_cli.units.supervisor.bulletin import HAS_LET_GO, UNFIT, WAS_STOPPED, Bulletin
from polity_cli.units.supervisor.custody import Custody
from polity_cli.units.supervisor.inheritance import Holding, Inheritance
from polity_cli.units.supervisor.node import RETRY_S, Node
from polity_cli.units.supervisor.orders import LetGo, Replace
from polity_cli.units.supervisor.stop_limit import StopLimit
from polity_cli.units.supervisor.term import STOPPED, Term
from polity_cli.wire.report import Phase


class Supervisor(Frontend, Work):
    """It drives one `Run` after the other, and is the frontend and the work of each."""

    def __init__(self, node: Node, load_settings: Callable[[], Settings]) -> None:
        super().__init__(node.ending)
        self._node = node
        self._load_settings = load_settings
        self._bulletin = Bulletin(node, self)
        self._watchdog_timeout_s = 0
        """As of the latest check."""
        self._run: Run | None = None
        self._term: Term | None = None
        self._custody: Custody | None = None
        """Of the latest stop, until the work lock's log has been told how that went."""
        self._adoption: Adoption | None = None
        self._inherited: Holding | None = None
        self._kept_pin: str | None = None
        """The name of a work lock that is still pinned to this node, although its work is gone."""
        self._end_patrol = Stop()
        """Ends the threads that watch over a node without a term."""

    @property
    def _role(self) -> str:
        return self._node.job.role

    def serve(self, inherited: Inheritance | None = None, *, adopts: bool = False) -> None:
        """Work until the node's `ending` is set. Raises PolityError, also if a member is still here then."""
        node = self._node
        node.control.orders.wake = self._on_order
        node.control.start(self._bulletin.on_reload_error)
        with node.ending.waking(node.waker.wake), closing(self._bulletin.reporter):
            node.upkeep.begin(self._bulletin.reporter.on_findings, node.ending)
            if inherited is not None:
                logger.debug("%s: carries on, because it has replaced an earlier program", self._role)
                self._carry_on(inherited)
            elif adopts:
                logger.debug("%s: tries to adopt, because `service add` has asked for that", self._role)
                self._adopt()
            else:
                logger.debug("%s: clears the node, because it begins without a term", self._role)
                self._clear()
            self._bulletin.withdraw_earlier_note()
            while self._wait_until_fit():
                self._stand_by(self._patrol)
                self._finish_term()

    # The three ways to begin

    def _clear(self) -> None:
        """End what is here without a term, and then free any lock that this node has."""
        node = self._node
        self._end_members()
        while True:
            try:
                with suppress(NotFounded):
                    self._free_locks()
                return
            except PolityError as error:
                self._bulletin.show(f"waits for the voters: {error}", level=INFO)
            self._rest()
            if node.ending.is_set():
                return

    def _adopt(self) -> None:
        """Win role and lock under the running members, or else stop them."""
        attempt = self._adoption = Adoption(self._node.job)
        patience = Deadline(adoption.LIMIT_S)
        self._bulletin.show(f"adopts {self._node.definition.text}")
        if self._may_adopt(attempt, patience):
            self._stand_by(partial(self._watch_adoption, attempt, patience))
        self._adoption = None
        self._finish_term()

    def _may_adopt(self, attempt: Adoption, patience: Deadline) -> bool:
        node = self._node
        obstacle = "that has taken too long"
        while patience.left_s() and not node.ending.is_set():
            try:
                self._watchdog_timeout_s = self._device_timeout_s()
                with node.client.session(node.ending, QUERY_TIMEOUT_S) as session:
                    obstacle = attempt.obstacle(session)
                break
            except PolityError as error:
                obstacle = str(error)
                node.ending.wait(RETRY_S)
        if obstacle and not self._end_patrol.is_set():
            logger.warning("cannot adopt %s: %s", node.definition.text, obstacle)
        return not obstacle

    def _watch_adoption(self, attempt: Adoption, patience: Deadline, over: Stop) -> None:
        while not over.wait(RETRY_S):
            if not self._may_adopt(attempt, patience):
                return

    def _carry_on(self, inherited: Inheritance) -> None:
        """Continue where the program before this one has left off."""
        node = self._node
        reporter = self._bulletin.reporter
        holding = self._inherited = inherited.holding
        role = node.job.role
        if holding is not None:
            phase = Phase.UP if holding.is_up else Phase.STARTING
            reporter.tell(phase, seat=holding.role.name, term=holding.role.tenure.term)
            reporter.describe(is_pinned=holding.is_pinned)
            role = holding.role.name if holding.seat == 1 else role  # as the voters spell it
        elif inherited.was_stopped:
            reporter.tell(Phase.STOPPED)
        node.in_background("announce", partial(self._bulletin.announce_replacement, role))
        if holding is not None:
            held = holding.held(holding.role, node.job, node.client)
            with closing(self._new_run()) as run:
                run.held = held
                self._check_gone(run.work_under(held))
            self._inherited = None
        self._finish_term()
        if inherited.was_stopped:
            self._wait_for_start()

    # Standing by

    def _wait_until_fit(self) -> bool:
        """Wait until the node could start the members. Returns False if the supervisor must end."""
        while not self._node.ending.is_set():
            self._obey(Inheritance())
            try:
                self._watchdog_timeout_s = self._check_fit()
                logger.debug("%s: stands by, because no member is here and the node is fit", self._role)
                break
            except Unfit as error:
                self._bulletin.show(f"{UNFIT}: {error}; {error.hint}", level=WARNING)
                self._bulletin.note_unfit(str(error))
                self._rest()
        self._bulletin.note_fit()
        return not self._node.ending.is_set()

    def _check_fit(self) -> int:
        """Return the time-out of the watchdog device, or 0 if the tie needs none. Raises Unfit."""
        self._node.upkeep.check_fit()
        self._node.group.check_cards()
        return self._device_timeout_s()

    def _device_timeout_s(self) -> int:
        return self._node.watchdog.timeout_s() if self._node.definition.fence == Fence.WATCHDOG else 0

    def _new_run(self) -> Run:
        node = self._node
        self.stop = Stop(node.ending)
        self._end_patrol = Stop(node.ending)
        self._run = Run(node.job, self, node.client, self, self._load_settings, self._bulletin.reporter)
        return self._run

    def _stand_by(self, watch: Callable[[Stop], None]) -> None:
        """Stand by, and work for one term. If `watch` returns before a term has begun, so does this."""
        with closing(self._new_run()) as run:
            self._node.in_background("patrol", partial(_stop_after, watch, self.stop, self._end_patrol))
            try:
                ended = run.execute()
            except PolityError:
                if not self.stop.is_set():
                    raise
                return
            finally:
                self._end_patrol.set()
        self._check_gone(ended)

    def _patrol(self, over: Stop) -> None:
        """Watch over a standby, and return when it must stand by no longer."""
        while not over.is_set():
            try:
                self._node.group.wait_for_change(over)
                why = "" if over.is_set() else self._why_not_stand_by(over)
            except Unfit as error:
                why = str(error)
            if why:
                logger.debug("%s: stops standing by, because %s", self._role, why)
                return

    def _why_not_stand_by(self, over: Stop) -> str:
        """Return what has changed since this node began to stand by, or "". Raises Unfit."""
        if self._check_fit() != self._watchdog_timeout_s:
            return "the time-out of the watchdog device has changed"
        if self._has_kept_pin_ended():
            return "the pin of its work lock has ended"
        stray = self._node.group.find_stray(over)
        if not stray or over.is_set():
            return ""
        self._report_stray(stray)
        return stray

    def check_may_stand(self, session: Session, job: Job) -> None:
        """Raise Busy if a pin keeps this node from the seat."""
        name = lock_of(job.role)
        if self._kept_pin not in (None, name):
            raise Busy(f"another seat is pinned to {session.node}")
        with suppress(NotFounded):
            lock = session.tenure_of(name, deadline=Deadline(QUERY_TIMEOUT_S))
            if lock.is_pinned and lock.holder != session.node:
                raise Busy(f"{job.role} is pinned to {lock.holder}")

    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        logger.log(WARNING if is_urgent else INFO, "%s%s", text, hint and f"; {hint}")
        self._bulletin.show(text)

    # A term

    def run(self, held: HeldRole) -> Ended:
        """Take the work lock, or inherit it, and run the members until the term is over."""
        node = self._node
        holding = self._inherited
        try:
            custody = self._custody = Custody(node, self._timeout_of_term_s())
        except Unfit as error:
            return Ended(UNHEALTHY, unhealthy=str(error))
        term = self._term = Term(held, node, custody, self._bulletin, is_inherited=holding is not None)
        if holding is not None and holding.lock is not None:
            term.inherit(holding, holding.lock)
        elif ended := self._take_lock(term, custody):
            return ended
        self._end_patrol.set()  # from here on, members are no strays
        self._kept_pin = None  # the lock has work again
        self._bulletin.show_work(held, is_pinned=custody.holder.is_pinned)
        with showing_command(held.lock.name, term.work_term):
            ended = term.run()
        assert self._run is not None
        self._run.held = term.role.held
        if not ended.may_run_on:
            self._bulletin.show(f"has stopped {node.definition.text}")
        return ended

    def _timeout_of_term_s(self) -> int:
        """Return the time-out of the watchdog device, without a question if work is here. Raises Unfit."""
        if self._inherited is None:
            return self._watchdog_timeout_s
        return self._inherited.timeout_s if self._inherited.lock else self._device_timeout_s()

    def _take_lock(self, term: Term, custody: Custody) -> Ended | None:
        """Give the custody its lock. Returns how the term has ended if that fails."""
        held = term.role.held
        tenure = f"{held.job.role} (term {held.tenure.term})"
        # Members may outlive this process, so the next run here must not take them for ended.
        held.note_survivors()
        lock = term.take_lock(self.stop, lambda why: self._bulletin.show(f"holds {tenure}, but {why}", INFO))
        if isinstance(lock, Ended):
            return lock
        if self._adoption is not None and not self._adoption.has_run_alone(lock):
            logger.debug("%s: does not adopt, because another node has had the work lock since", self._role)
            term.role.close()
            return STOPPED
        custody.hold(lock)
        self._bulletin.reporter.tell(Phase.STARTING, term=held.tenure.term)  # the wait was no part of it
        verb = "starts" if self._adoption is None else "adopts"
        logger.info("%s holds %s, and %s %s", held.node, tenure, verb, self._node.definition.text)
        return None

    def _check_gone(self, ended: Ended) -> None:
        if ended.may_run_on:
            raise self._still_here()

    def _finish_term(self) -> None:
        """Leave the node clear after a run, with or without a term."""
        term = self._term
        self._term = None
        if term is not None and isinstance(term.stopped_for, LetGo):
            self._await_removal()
            return
        if term is None or not term.is_clear:
            logger.debug("%s: clears the node, because no term has given the work lock back", self._role)
            self._clear()
        self._custody = None
        self._node.group.tidy_up()
        if term is not None and term.was_stopped:
            self._wait_for_start()

    # Without a term

    def _end_members(self) -> None:
        """Stop what is here without a term. Raises Unfit if the supervisor must end before that is gone."""
        node = self._node
        claim = node.watchdog.claim
        custody = Custody(node, claim.timeout_s if claim else 0)
        if claim:
            logger.debug("%s: kills at once, because an earlier supervisor has armed the device", self._role)
        # With a claim, the earlier supervisor has died at work, and the reset is near.
        limit = StopLimit(boottime_s() + (0 if claim else node.job.bounds.longest_s))
        if not custody.end(limit, self._bulletin.on_blocked):
            raise self._still_here()
        self._custody = self._custody or custody
        node.group.tidy_up()

    def _free_locks(self) -> None:
        """Free this node's locks, except a pinned one. No member may be here. Raises PolityError."""
        custody = self._custody or Custody(self._node, 0)
        self._kept_pin = custody.lock.clear(custody.last_words)
        if self._kept_pin is not None:
            logger.debug("%s: keeps the work lock without work, because it is pinned here", self._role)
        self._custody = None

    def _has_kept_pin_ended(self) -> bool:
        """Whether this node must free a lock now, which no other node could take over."""
        if (name := self._kept_pin) is None:
            return False
        with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
            return not session.tenure_of(name, deadline=Deadline(QUERY_TIMEOUT_S)).is_pinned
        return False

    def _wait_for_start(self) -> None:
        """Wait until a member is asked to start. After `systemctl stop`, the node does not stand by."""
        node = self._node
        text = f"{node.definition.text} {WAS_STOPPED}"
        self._bulletin.show(text)
        self._bulletin.reporter.tell(Phase.STOPPED)
        while not (node.ending.is_set() or node.group.was_asked_to_start()):
            self._rest(was_stopped=True)
            if text and not node.ending.is_set():  # a shutdown needs no such message
                logger.warning("%s", text)
                text = ""

    def _await_removal(self) -> None:
        """Leave the members alone until `polity service remove` has untied them, and ends this process."""
        node = self._node
        self._bulletin.show(f"{HAS_LET_GO} {node.definition.text}, which keeps running", level=INFO)
        self._bulletin.reporter.tell(Phase.UNFIT, "`polity service remove --keep-running` has not finished")
        while not node.ending.is_set():
            self._obey(Inheritance())
            node.waker.sleep_until(boottime_s() + RETRY_S)

    def _rest(self, *, was_stopped: bool = False) -> None:
        """Wait a moment. A node that does not stand by must not run a member either."""
        node = self._node
        if node.ending.wait(RETRY_S):
            return
        if stray := node.group.find_stray(node.ending):
            self._report_stray(stray)
            self._end_members()
        if self._has_kept_pin_ended():
            with suppress(PolityError):
                self._free_locks()
        self._obey(Inheritance(was_stopped=was_stopped))

    def _report_stray(self, found: str) -> None:
        text = f"{found}, although this node does not hold {self._node.job.role}"
        logger.error("%s. Stopping it", text)
        self._node.group.note_stray(text)

    def _still_here(self) -> Unfit:
        return Unfit(f"{self._node.definition.text} may still be on this node")

    # Orders

    def _on_order(self) -> None:
        """Interrupt a run that only stands by. Another thread calls this until the order is carried out."""
        self._node.waker.wake()
        run = self._run
        if run is not None and run.held is None and self._adoption is None:
            self.stop.set()

    def _obey(self, inheritance: Inheritance) -> None:
        """Carry out a pending order on a node without a term."""
        orders = self._node.control.orders
        if isinstance(orders.pending, Replace):
            self._bulletin.replace_program(orders.pending, inheritance)
        elif orders.pending is not None:
            orders.finish()


def _stop_after(watch: Callable[[Stop], None], standing_by: Stop, over: Stop) -> None:
    """Call `watch`, and end the standing by if it returns before a term has set `over`."""
    watch(over)
    if not over.is_set():
        standing_by.set()
