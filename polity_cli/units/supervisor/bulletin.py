"""All that a supervisor says of itself: in `systemctl status`, in the node's report, and to the voters."""

from contextlib import suppress
from logging import DEBUG, ERROR, INFO

from polity_cli.errors import PolityError
from polity_cli.run.frontend import Frontend
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.reasons import STILL_HERE
from polity_cli.run.reporter import Reporter
from polity_cli.run.unfit import UnfitStandby
from polity_cli.system.log import logger
from polity_cli.units.definition import Fence
from polity_cli.units.members.members import UNCHECKED
from polity_cli.units.supervisor.inheritance import Inheritance
from polity_cli.units.supervisor.node import RETRY_S, Node
from polity_cli.units.supervisor.orders import Replace
from polity_cli.version import __version__
from polity_cli.wire.report import Phase

# Commands read these words in the supervisor's status, also across versions. They must not change.
RUNS = "runs"
"""The first word while its node holds the role and the lock."""
PINNED = ", pinned"
"""The last word after `RUNS`, during a pin."""
STANDS_BY = "standing by"
"""The first words once a quorum has named another holder, or a reason to wait."""
UNFIT = "does not stand by"
BLOCKED = "blocked"
HAS_LET_GO = "has let go of"
WAS_STOPPED = "was stopped, so this node does not stand by until `systemctl start` or a boot"
"""The last words after a person has stopped a member, or a unit that a member requires."""


class Bulletin:
    def __init__(self, node: Node, frontend: Frontend) -> None:
        definition = node.definition
        self.reporter = Reporter(node.client, node.job, definition.members, definition.fence or Fence.NONE)
        self.reporter.describe(can_reload=True, version=__version__, options=node.options)
        self._node = node
        self._unfit = UnfitStandby(frontend)
        self._status = ""
        self._last_why = ""
        self._is_pinned = False

    def show(self, status: str, level: int = DEBUG) -> None:
        """Set the line of `systemctl status`, and log it if it is new."""
        if status != self._status:
            self._status = status
            logger.log(level, "%s", status)
        self._node.show(status)

    def show_work(self, held: HeldRole, *, is_pinned: bool) -> None:
        """Say that the members run. A holder calls this at each renewal, so only a change is sent."""
        status = f"{RUNS} {self._node.definition.text} for {held.job.role} (term {held.tenure.term})"
        if is_pinned:
            status += PINNED
        if status == self._status:
            return
        self.show(status, DEBUG if is_pinned == self._is_pinned else INFO)
        self._is_pinned = is_pinned
        self.reporter.describe(is_pinned=is_pinned)
        if not is_pinned:
            self.reporter.describe(pin_reason="")

    def on_blocked(self, left: str) -> None:
        """Say what is left of a stop that is blocked; "" once nothing is."""
        if not left:
            self.note_fit()
            return
        self.show(f"{BLOCKED}: {left}", level=ERROR)
        if left.startswith(UNCHECKED):
            self.note_unfit(left)
        else:
            self.reporter.tell(Phase.BLOCKED, left)
            self._tell_voters(STILL_HERE + left)

    def note_unfit(self, why: str) -> None:
        self.reporter.tell(Phase.UNFIT, why)
        self._tell_voters(why)

    def note_fit(self) -> None:
        self.reporter.tell(Phase.STANDBY)
        self._tell_voters("")

    def withdraw_earlier_note(self) -> None:
        node = self._node
        with suppress(PolityError), node.client.session(node.ending, QUERY_TIMEOUT_S) as session:
            self._unfit.withdraw_earlier(session, node.job.role)

    def _tell_voters(self, why: str) -> None:
        """Keep a note on why this node does not stand by, and give back seats that were transferred here.

        An empty `why` withdraws the note. The note is for nodes with a hook, which have no report.
        """
        earlier = self._last_why
        self._last_why = why
        if not (why or self._unfit.is_noted):
            return
        with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
            self.reporter.connect(session, self._node.job.role)
            if why != earlier or not why:
                self._unfit.withdraw(session)
            if why:
                self._unfit.on_unfit(session, self._node.job, why)

    # Replacements

    def replace_program(self, order: Replace, inheritance: Inheritance) -> None:
        """Execute the new program, with no gap in the node's report. Returns only after a failure."""
        status = self._status
        self.show("replaces its program", level=INFO)
        self._node.control.execute(order, inheritance, self.reporter.descriptor)
        self.show(status)

    def on_reload_error(self, why: str) -> None:
        logger.error("the supervisor was not replaced, and keeps working: %s", why)
        self.reporter.describe(reload_error=why)

    def announce_replacement(self, role: str) -> None:
        """Connect the new program to the agent, and answer the command that waits. This may take long."""
        is_connected = self._connect(role)
        self._node.control.announce()
        while not is_connected and not self._node.ending.wait(RETRY_S):
            is_connected = self._connect(role)

    def _connect(self, role: str) -> bool:
        with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
            self.reporter.connect(session, role)
            return True
        return False
