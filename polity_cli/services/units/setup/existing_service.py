"""Checks for `polity service add` that this node joins the service that the other nodes already have.

Each function returns its refusal instead of raising it, because a dry run reports it as a warning.
"""

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import active_nodes, read_reports, remaining_resources
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import ACTIVE_UNITS, managed_services_by_role
from polity_cli.core.wire.report import Phase, WorkReport
from polity_cli.errors import BadInput
from polity_cli.monitoring.status.node_problems import grouped
from polity_cli.monitoring.status.work import few
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_option, shell_word
from polity_cli.system.systemd import is_down

_ASK_S = 2 * ANSWER_S
"""An agent may wait for systemd as long as an ordinary answer takes."""
_UNSUPERVISED = (Phase.ENDED, Phase.UNFIT, Phase.STOPPED)
"""A unit that is active in one of these phases was left running, for example by an interrupted removal."""


def unmanaged_copy_error(
    session: Session, service: ManagedService, command: SupervisorCommand, warn: Callable[[str], object]
) -> BadInput | None:
    """Return an error if the command would start a unit that runs on another node without polity.

    A unit that already runs here is not started, but adopted or stopped. Raises PolityError.
    """
    definition = command.definition(default_role="")
    supervisor = state_of(service)
    supervised = supervisor.supervisor_command.units if supervisor.is_active else []
    units = [unit for unit in definition.units if unit not in supervised and not definition.is_local(unit)]
    units = [unit for unit, state in inspection.look(units).items() if is_down(state)]
    if not units:
        return None
    active = _active_units(session, units)
    if silent := sorted({node.name for node in remaining_resources(session)} - {session.node, *active}):
        warn(f"cannot ask {few(silent)} whether {' or '.join(units)} is active there without polity")
    busy_nodes = [node for node in active if active[node]]
    services = managed_services_by_role(read_reports(session, busy_nodes, fresh_s=None))
    role = session.name_of(definition.role, deadline=Deadline(_ASK_S))
    for unit in sorted(units, key=is_mount, reverse=True):  # a disk matters most
        roles = {node: _supervising_role(services, node, unit) for node in busy_nodes if unit in active[node]}
        unmanaged = sorted(node for node in roles if not roles[node])
        if not unmanaged:
            continue
        problem = f"{unit} is active on {few(unmanaged)} without polity"
        if list(roles.values()).count(role) < int(command.value("max") or 1):
            return BadInput(
                f"{problem}, so starting it on {session.node} would run it twice",
                hint=f"run this command on {unmanaged[0]} first, or stop the unit there. If that is an "
                f"unrelated unit with the same name, add {shell_option('--local', unit)}",
            )
        warn(f"{problem}. Run this command there too")  # the role is taken, so this node only stands by
    return None


def _active_units(session: Session, units: Sequence[str]) -> dict[str, list[object]]:
    """Return which of the units are active, for each other node that answers."""
    others = set(active_nodes(session)) - {session.node}
    answers = session.ask_agents(others, ACTIVE_UNITS, {"units": list(units)}, Deadline(_ASK_S))
    return {node: answer["active"] for node, answer in answers if isinstance(answer.get("active"), list)}


def _supervising_role(services: Mapping[str, Mapping[str, WorkReport]], node: str, unit: str) -> str:
    """Return the role under which the unit runs on a node, or ""."""
    for role, works in services.items():
        if node in works and unit in works[node].members and works[node].phase not in _UNSUPERVISED:
            return role
    return ""


class _SharedSettings(NamedTuple):
    """What must match between the nodes. An address can be written with or without its prefix length."""

    ips: frozenset[str]
    units: tuple[str, ...]
    fence: str

    @staticmethod
    def of(work: WorkReport) -> _SharedSettings:
        ips = frozenset(member.partition("/")[0] for member in work.members if "/" in member)
        units = tuple(member for member in work.members if "/" not in member)
        return _SharedSettings(ips, units, work.fence or Fence.NONE)

    @property
    def text(self) -> str:
        return f"{' '.join([*sorted(self.ips), *self.units])} with --fence {self.fence}"


def mismatch_error(session: Session, service: ManagedService, command: SupervisorCommand) -> BadInput | None:
    """Return an error if the role is new here, and has other resources or another fence on all its nodes.

    A node that already has the role may differ, because a change goes node by node. Raises PolityError.
    """
    definition = command.definition(default_role="")
    if service.command() and service.definition().role == definition.role:
        return None
    role = session.name_of(definition.role, deadline=Deadline(_ASK_S))
    reports = read_reports(session, roles=[role], fresh_s=None)
    reports.pop(session.node, None)
    works = managed_services_by_role(reports).get(role, {})
    # The other nodes' lists have been cut to the length that a report allows.
    own = _SharedSettings.of(WorkReport.of({"members": definition.resources, "fence": definition.fence}))
    theirs = {node: _SharedSettings.of(work) for node, work in works.items()}
    if not theirs or own in theirs.values():
        return None
    node = max(works, key=lambda node: (works[node].may_be_active, works[node].is_running))
    matching = _matching_command(command, definition, works[node], replaces=bool(service.command()))
    hint = (
        f"run `{matching}`; `polity export` on {node} shows its other options. To change the service, start "
        f"on {node}"
    )
    if not works[node].is_running:
        hint += f". If it was removed from all nodes, run `polity forget {shell_word(role)}`"
    differences = grouped((node, settings.text) for node, settings in theirs.items())
    return BadInput(f"{role} is set up as {differences}. This command has {own.text}", hint=hint)


def _matching_command(
    command: SupervisorCommand, definition: Definition, work: WorkReport, *, replaces: bool
) -> str:
    """Return the user's command with the resources and the fence of another node."""
    theirs = _SharedSettings.of(work)
    addresses = [member for member in work.members if "/" in member]
    options = [option for option in command.options if not option.startswith(("--ip=", "--fence="))]
    if not addresses:
        options = [option for option in options if not option.startswith("--interface=")]
    # A report does not show whether `none` was chosen, but a mount needs that choice.
    if theirs.fence != Fence.NONE or definition.fence is not None or any(map(is_mount, theirs.units)):
        options.append(f"--fence={theirs.fence}")
    options += [f"--ip={address}" for address in addresses]
    if replaces:
        options.append("--replace")
    return shlex.join(["polity", *command._replace(options=options, units=list(theirs.units)).add_args()])
