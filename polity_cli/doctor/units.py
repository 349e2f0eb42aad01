"""Checks the managed services on this node, and their supervisors."""

from collections.abc import Iterator

from polity_cli.core.wire.managed_services import Effect
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding
from polity_cli.errors import Unfit
from polity_cli.services.units.dropins import inspection, neighbours
from polity_cli.services.units.dropins.dangers import dangers_of
from polity_cli.services.units.dropins.guards import guarded_units
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.setup import removed_standby
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.unit_files import read

_WAIT_LIMIT_S = 5.0
"""How long to wait for a supervisor's state.

It is enough for a supervisor that is just starting, or replacing itself.
"""


def check_units() -> Iterator[Finding]:
    if not systemd.is_running():
        return
    for service in ManagedService.all():
        text = service.definition().text
        try:
            problems = [*_problems_of_resources(service), *_problems_of_supervisor(service)]
        except (Unfit, OSError) as error:
            problems = [
                Finding("units", WARN, f"cannot inspect {text}: {error}", "run `polity doctor` as root")
            ]
        yield from problems or [Finding("units", OK, f"{text} may run only while this node holds its role")]
    for guards in removed_standby.all_guards():
        repeat = f"polity service remove {shell_word(removed_standby.name_of(guards.definition))}"
        units = ", ".join(guards.definition.units)
        yield Finding("units", OK, f"{units} cannot start after a removal, until `{repeat}`")


def _problems_of_resources(service: ManagedService) -> Iterator[Finding]:
    definition = service.definition()
    states = inspection.look(definition.units)
    problems = list(inspection.inspect(service, definition, states))
    problems += [each.problem for each in neighbours.guarded_requirements(states, guarded_units())]
    for problem in problems:
        yield Finding(
            "units", FAIL if problem.effect == Effect.UNGUARDED else WARN, problem.text, problem.hint
        )
    if any(problem.effect == Effect.UNFIT for problem in problems):  # a missing unit has no related units
        return
    for advice in neighbours.advice_on_unmanaged_neighbours(definition, states, service.options()):
        if all(advice.problem != problem.text for problem in problems):
            yield Finding("units", WARN, advice.problem, advice.hint)
    for danger in dangers_of(definition, states, service.options()):
        yield Finding("units", WARN, danger.text, danger.hint)


def _problems_of_supervisor(service: ManagedService) -> Iterator[Finding]:
    definition = service.definition()
    supervisor = shell_word(service.supervisor)
    journal = f"`journalctl -u {supervisor}` has the details"
    if stray := read(service.stray_file):
        hint = f"polity stops it automatically. To prevent a repeat, find out what started it; {journal}"
        yield Finding("units", WARN, f"polity has found that {stray}", hint)
    try:
        state = state_of(service, _WAIT_LIMIT_S)
    except Unfit as error:
        yield Finding("units", WARN, str(error), journal)
        return
    record = state.record
    if not state.is_active:
        text = f"this node is not a standby for {definition.text}, because its supervisor is not running"
        yield Finding("units", WARN, text, f"run `systemctl enable --now {supervisor}`")
    elif record.mode in (Mode.BLOCKED, Mode.UNFIT):
        yield Finding("units", FAIL, f"{service.stem}: {record.text}", journal)
    elif record.mode is Mode.STOPPED and definition.services:
        start = f"systemctl start {shell_word(definition.services[0])}"
        yield Finding("units", WARN, record.text, f"to make this node a standby again, run `{start}`")
