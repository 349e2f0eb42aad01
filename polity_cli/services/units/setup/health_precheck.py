"""Tests a new health check against the running service, so that a faulty check does not cause an outage."""

from polity_cli.core.client.session import Session
from polity_cli.core.operations.seats import seat_names
from polity_cli.errors import BadInput, Unfit
from polity_cli.roles.run.process.checker import check_once
from polity_cli.roles.run.reasons import cannot_run
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup.plan import ApplyMethod, ServicePlan
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system import precedence, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.systemd import ActiveState
from polity_cli.system.unit_files import read
from polity_cli.system.waits import waiting_for

_DECISIVE_OPTIONS = ("health-cmd", "health-timeout")
_NOT_FOR_CHECKS = ("NOTIFY_SOCKET", precedence.VARIABLE)


def is_due(service: ManagedService, command: SupervisorCommand, plan: ServicePlan) -> bool:
    """Return whether the definition has a new health check for a service that is up here. Raises Unfit."""
    if command.value("health-cmd") is None:
        return False
    if not plan.holds:
        return plan.way is ApplyMethod.ADOPT
    old = state_of(service).supervisor_command
    if all(old.value(name) == command.value(name) for name in _DECISIVE_OPTIONS):
        return False
    units = systemd.show(old.units, ["ActiveState"])
    return all(unit["ActiveState"] in (ActiveState.ACTIVE, ActiveState.RELOADING) for unit in units)


@waiting_for("the service's health check")
def run(
    session: Session, service: ManagedService, spec: RunSpec, definition: Definition, plan: ServicePlan
) -> list[str]:
    """Run the check once, and raise BadInput if it fails. Returns warnings. Raises PolityError.

    The check may depend on a resource that has not started yet. A failure is then only a warning, provided
    that this is an adoption or the check has a start period.
    """
    assert spec.health is not None
    environment = _environment_of_unit(service) | _role_variables(session, service, spec)
    try:
        failure = check_once(spec.health, environment)
    except OSError as error:
        raise Unfit(f"cannot run the health check: {error.strerror}", hint="run this command again") from None
    if not failure:
        return []
    hint = "correct the check. It runs as root, in /, and with systemd's PATH instead of your environment"
    running = {resource.partition("/")[0] for resource in plan.running}
    missing = ", ".join(
        resource for resource in definition.resources if resource.partition("/")[0] not in running
    )
    if missing and not cannot_run(failure):
        if plan.way is ApplyMethod.ADOPT or spec.health.start_period_s:
            return [f"{failure}. If the check still fails once {missing} is up, polity will stop the service"]
        hint += f". If it needs {missing}, first run this command without the health check"
    raise BadInput(f"nothing was changed, because the new health check fails here: {failure}", hint=hint)


def _role_variables(session: Session, service: ManagedService, spec: RunSpec) -> dict[str, str]:
    """Return the POLITY_ variables that the supervisor passes to a health check. Raises PolityError."""
    seat = state_of(service).seat
    deadline = Deadline(QUERY_TIMEOUT_S)
    name = seat_names(session, spec.role, seat, deadline)[-1]
    tenure = session.tenure_of(name, deadline=deadline)
    return {
        "POLITY_ROLE": name,
        "POLITY_NODE": session.node,
        "POLITY_TERM": str(tenure.term + 1 if tenure.is_vacant else tenure.term),
        "POLITY_SEAT": str(seat),
    }


def _environment_of_unit(service: ManagedService) -> dict[str, str]:
    """Return the variables that systemd has given to the supervisor, or else those that each unit gets."""
    (unit,) = systemd.show([service.supervisor], ["MainPID"])
    entries = read(f"/proc/{unit['MainPID']}/environ").split("\0")[:-1]
    entries = entries or systemd.systemctl("show-environment").splitlines()
    pairs = (entry.partition("=") for entry in entries)
    return {name: value for name, _, value in pairs if name not in _NOT_FOR_CHECKS}
