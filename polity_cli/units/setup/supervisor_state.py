"""What a command can see of a supervisor on its own machine, whichever version that supervisor has."""

import re
from time import sleep
from typing import NamedTuple

from polity_cli.client.seats import split_seat
from polity_cli.errors import Unfit
from polity_cli.run import pins
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.systemd import State, is_down
from polity_cli.system.unit_files import read
from polity_cli.units.supervisor import control
from polity_cli.units.supervisor.bulletin import BLOCKED, HAS_LET_GO, PINNED, RUNS, STANDS_BY, UNFIT
from polity_cli.units.tie import Line, Tie

_PROPERTIES = ("ActiveState", "SubState", "StatusText", "MainPID", "ExecMainStatus")
_START_S = 60.0
"""Even on an emulated machine, Python has started by then."""
_LOOK_S = 0.1


class SupervisorState(NamedTuple):
    """`line` is the one in force, which differs from the unit's file after a reload that has failed."""

    is_active: bool
    status: str
    line: Line

    @property
    def holds(self) -> bool:
        return self.is_active and self.status.startswith(RUNS)

    @property
    def is_idle(self) -> bool:
        """Whether the supervisor has no work, and would stand by after a restart as it does now."""
        return self.status.startswith((STANDS_BY, UNFIT))

    @property
    def has_let_go(self) -> bool:
        return self.is_active and self.status.startswith(HAS_LET_GO)

    @property
    def seat(self) -> int:
        """The number of the seat that it holds, or else 1."""
        found = re.search(r" for (.*) \(term \d+\)", self.status)
        if not (self.holds and found) or found[1] == self.line.value("role"):
            return 1
        return split_seat(found[1])[1]

    @property
    def left(self) -> str:
        """What the supervisor cannot end, or ""."""
        return self.status.partition(": ")[2] if self.status.startswith(BLOCKED) else ""

    def check_unblocked(self) -> None:
        if self.is_active and self.left:
            raise blocked_error(self.left)

    def check_unpinned(self) -> None:
        if self.holds and self.status.endswith(PINNED):
            raise pins.refusal(str(self.line.value("role")), pins.Pin("this node"))


def state_of(tie: Tie) -> SupervisorState:
    """Look at a supervisor, and wait for one whose program is just starting. Raises Unfit."""
    patience = Deadline(_START_S)
    while True:
        (unit,) = systemd.show([tie.supervisor], _PROPERTIES)
        is_active = not is_down(unit) and unit["SubState"] != "auto-restart"
        if not is_active or unit["StatusText"] or control.takes_orders(tie) or not patience.left_s():
            break
        sleep(_LOOK_S)
    has_ended_well = not is_active and unit["ExecMainStatus"] == "0"
    return SupervisorState(is_active, "" if has_ended_well else unit["StatusText"], _line_of(tie, unit))


def _line_of(tie: Tie, unit: State) -> Line:
    """Read the process's arguments. Its program is that of the file, because Python puts itself in front."""
    written = Line.of(tie.command())
    running = Line.of(read(f"/proc/{unit['MainPID']}/cmdline").split("\0")[:-1])
    return running._replace(program=written.program) if running.program else written


def blocked_error(left: str) -> Unfit:
    return Unfit(
        f"the service's set-up was not changed, because its work may still be on this node: {left}",
        hint="end that work, and run this command again. See also `polity service unblock --help`",
    )
