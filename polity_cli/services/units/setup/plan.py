"""Chooses how `polity service add` applies a definition. `install.py` carries out the plan."""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources.addresses import Address
from polity_cli.services.units.setup.supervisor_state import SupervisorState, state_of
from polity_cli.services.units.supervisor import adoption, definition_change
from polity_cli.system.systemd import State, is_down


class ApplyMethod(Enum):
    """How a definition takes effect on this node."""

    START = "stop what runs, and start a supervisor"
    ADOPT = "start a supervisor under the running members"
    KEEP = "the supervisor has this line already"
    RELOAD = "the supervisor replaces itself"
    RENEW = "stop the supervisor with its members, and start another"


class ServicePlan(NamedTuple):
    """A plan for applying a definition.

    `running` lists the resources that are active on this node. `cause` is the reason why they, or those on
    the holder, have to stop.
    """

    way: ApplyMethod
    running: Sequence[str]
    cause: str = ""
    holds: bool = False

    @property
    def interrupts(self) -> bool:
        """Whether resources that run on this node are stopped."""
        if self.way is ApplyMethod.RELOAD and self.holds:
            return bool(self.cause)
        return bool(self.running) and self.way not in (ApplyMethod.KEEP, ApplyMethod.ADOPT)


def plan_for(
    service: ManagedService,
    command: Sequence[str],
    states: Mapping[str, State],
    obstacle_to_adoption: Callable[[], str],
) -> ServicePlan:
    """Return the least disruptive plan. Raises PolityError."""
    supervisor_command = SupervisorCommand.of(command)
    running = _running_resources(supervisor_command.values("ip"), states)
    supervisor = state_of(service)
    if supervisor.is_active and not supervisor.has_let_go:
        return _plan_change(service, supervisor, supervisor_command, running)
    if definition_change.identity_change(
        supervisor.supervisor_command, supervisor_command
    ) or definition_change.restart_cause(supervisor.supervisor_command, supervisor_command):
        supervisor.check_unpinned()
    if not running:
        return ServicePlan(ApplyMethod.START, running)
    is_complete = not any(map(is_down, states.values()))
    if layout.drop_ins_of(service) and not is_complete:
        return ServicePlan(ApplyMethod.START, running, "it was left running by a previous supervisor")
    cause = adoption.describe_start_order_gap(states) or obstacle_to_adoption()
    return ServicePlan(ApplyMethod.START if cause else ApplyMethod.ADOPT, running, cause)


def runs_unguarded(service: ManagedService, definition: Definition) -> bool:
    """Return whether resources run without drop-ins, as during an adoption or `remove --keep-running`."""
    if layout.drop_ins_of(service):
        return False
    return bool(_running_resources(definition.addresses, inspection.look(definition.units)))


def _running_resources(addresses: Sequence[str], states: Mapping[str, State]) -> list[str]:
    present = [str(address) for address in map(Address, addresses) if address.present()]
    return present + [unit for unit, state in states.items() if not is_down(state)]


def _plan_change(
    service: ManagedService, supervisor: SupervisorState, command: SupervisorCommand, running: Sequence[str]
) -> ServicePlan:
    old = supervisor.supervisor_command
    if old == command == SupervisorCommand.of(service.command()):
        return ServicePlan(ApplyMethod.KEEP, running, holds=supervisor.holds)
    supervisor.check_unblocked()
    if cause := definition_change.identity_change(supervisor.supervisor_command, command):
        method = ApplyMethod.RENEW
    else:
        method = ApplyMethod.RELOAD
        cause = definition_change.restart_cause(old, command) or definition_change.why_seat_is_lost(
            supervisor.seat, command
        )
    if cause:
        supervisor.check_unpinned()
    return ServicePlan(method, running, cause, supervisor.holds)
