"""Applies the rule for a repeated `add` (`services/redefinition.py`) to `polity job add`."""

from collections.abc import Sequence

from polity_cli.cli.common.typed_command import TypedOption, command_line, typed_options
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.comparison import stored_options
from polity_cli.jobs.definitions.definition import JobDefinition, variables_in
from polity_cli.jobs.schedulers.names import name_of
from polity_cli.jobs.schedulers.scheduler import Scheduler
from polity_cli.roles.run.slots.time_zone import ZONE_FILE, is_zone_newer_than
from polity_cli.services.redefinition import StoredOption, omission_error, omitted_options

_KEPT_OPTIONS = {"--cron-environment", "--cron-umask"}
"""An existing job keeps these unless the command changes them."""
_TIMING_OPTIONS = {"--check", "--grace", "--kill-grace"}
"""--lease sets all of these, and cannot be combined with any."""
_PLACEHOLDER = "<value>"
"""Stands for a new value of a variable. A shell rejects it, so a pasted command does not store it."""


def check_nothing_omitted(scheduler: Scheduler, new: JobDefinition, typed_argv: Sequence[str]) -> None:
    """Raise BadInput if the command would change an option of the job only by omitting it.

    `typed_argv` is the job's command as the user has typed it. In `new`, it depends on --chdir and SHELL.
    """
    old = scheduler.definition(new.role)  # the other scheduler's job cannot be changed at all
    if old is None:
        return
    typed = typed_options()
    given = _given_options(typed) | scheduler.implied_options
    if omitted := omitted_options(stored_options(old), stored_options(new), given):
        omits_zone = any(option.name == "--time-zone" for option in omitted)
        cause = _zone_cause(scheduler, new) if omits_zone else ""
        raise _refusal(old, typed, omitted, typed_argv, cause)


def _zone_cause(scheduler: Scheduler, new: JobDefinition) -> str:
    """Explain the job's --time-zone, which the user may never have typed."""
    cause = f"; this machine's time zone is {new.schedule.zone}"
    if is_zone_newer_than(scheduler.definition_path(name_of(new.role))):
        # An update of tzdata also replaces the file, so this does not prove that the zone was another one.
        cause += f", and {ZONE_FILE} has changed since the job was added"
    return cause


def _given_options(typed: Sequence[TypedOption]) -> set[str]:
    """Return the names of the typed options, and of those whose values follow from them."""
    given = {option.name for option in typed} | _KEPT_OPTIONS
    if "--lease" in given:
        given |= _TIMING_OPTIONS
    elif given & _TIMING_OPTIONS:
        given.add("--lease")
    if TypedOption("--retries", "0") in typed:
        given.add("--retry-delay")
    return given


def _refusal(
    old: JobDefinition,
    typed: Sequence[TypedOption],
    omitted: list[StoredOption],
    argv: Sequence[str],
    cause: str,
) -> BadInput:
    variables = variables_in(option.value or "" for option in typed if option.name == "--env")
    changed = [name for name, value in variables.items() if old.variables.get(name) != value]
    options = []
    for option in typed:
        name = (option.value or "").partition("=")[0]
        if option.name != "--env":
            options.append(str(option))
        elif name in changed:
            options.append(f"--env {name}={_PLACEHOLDER}")
        else:
            options.append(f"--env {name}")
    complete = f"`{command_line('job add', [old.role], [*options, *map(str, omitted)], argv)}`"
    if changed:
        complete += f", with your value of {', '.join(changed)}"
    return omission_error(old.role, omitted, complete, cause)
