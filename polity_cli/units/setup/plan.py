"""Chooses how `polity service add` applies a definition. `install.py` carries out the plan."""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from polity_cli.system.systemd import State, is_down
from polity_cli.units.definition import Definition
from polity_cli.units.guards import inspection, layout
from polity_cli.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.units.members.addresses import Address
from polity_cli.units.setup.supervisor_state import SupervisorState, state_of
from polity_cli.units.supervisor import adoption, line_change


class ApplyMethod(Enum):
    """How a line comes into force on this node."""

    START = "stop what runs, and start a supervisor"
    ADOPT = "start a supervisor under the running members"
    KEEP = "the supervisor has this line already"
    RELOAD = "the supervisor replaces itself"
    RENEW = "stop the supervisor with its members, and start another"


class ServicePlan(NamedTuple):
    """`running` are the members on this node. `cause` says why they, or those of the holder, must stop."""

    way: ApplyMethod
    running: Sequence[str]
    cause: str = ""
    holds: bool = False

    @property
    def interrupts(self) -> bool:
        """Whether members that run on this node are stopped."""
        if self.way is ApplyMethod.RELOAD and self.holds:
            return bool(self.cause)
        return bool(self.running) and self.way not in (ApplyMethod.KEEP, ApplyMethod.ADOPT)


def plan_for(
    service: ManagedService,
    command: Sequence[str],
    states: Mapping[str, State],
    obstacle_to_adoption: Callable[[], str],
) -> ServicePlan:
    """Choose the way that stops the least. Raises PolityError."""
    line = SupervisorCommand.of(command)
    running = _running(line.values("ip"), states)
    supervisor = state_of(service)
    if supervisor.is_active and not supervisor.has_let_go:
        return _plan_change(service, supervisor, line, running)
    if line_change.new_identity(supervisor.line, line) or line_change.restart_cause(supervisor.line, line):
        supervisor.check_unpinned()
    if not running:
        return ServicePlan(ApplyMethod.START, running)
    is_whole = not any(map(is_down, states.values()))
    if layout.drop_ins_of(service) and not is_whole:
        return ServicePlan(ApplyMethod.START, running, "it was left running by a previous supervisor")
    cause = adoption.gap_in(states) or obstacle_to_adoption()
    return ServicePlan(ApplyMethod.START if cause else ApplyMethod.ADOPT, running, cause)


def runs_unguarded(service: ManagedService, definition: Definition) -> bool:
    """Return whether members run without drop-ins, as amid an adoption or `remove --keep-running`."""
    if layout.drop_ins_of(service):
        return False
    return bool(_running(definition.addresses, inspection.look(definition.units)))


def _running(addresses: Sequence[str], states: Mapping[str, State]) -> list[str]:
    present = [str(address) for address in map(Address, addresses) if address.present()]
    return present + [unit for unit, state in states.items() if not is_down(state)]


def _plan_change(
    service: ManagedService, supervisor: SupervisorState, line: SupervisorCommand, running: Sequence[str]
) -> ServicePlan:
    old = supervisor.line
    if old == line == SupervisorCommand.of(service.command()):
        return ServicePlan(ApplyMethod.KEEP, running, holds=supervisor.holds)
    supervisor.check_unblocked()
    if cause := _why_renew(supervisor, line):
        way = ApplyMethod.RENEW
    else:
        way = ApplyMethod.RELOAD
        cause = line_change.restart_cause(old, line) or line_change.lost_seat(supervisor.seat, line)
    if cause:
        supervisor.check_unpinned()
    return ServicePlan(way, running, cause, supervisor.holds)


def _why_renew(supervisor: SupervisorState, new: SupervisorCommand) -> str:
    """Return why the supervisor cannot replace itself for the new line, or ""."""
    if cause := line_change.new_identity(supervisor.line, new):
        return cause
    return "" if supervisor.takes_orders else "its supervisor is running an older version"
