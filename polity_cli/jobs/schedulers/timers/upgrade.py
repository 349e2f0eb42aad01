"""Repairs the stored units of existing jobs, for `polity upgrade` and the Debian package's upgrade.

A *repair* returns the changes that fix one fault in a job's files, and none once they have been applied. It
edits only the lines concerned, so the administrator's other changes stay. Until then, and after each single
file, the job must keep working, because the upgrade may be interrupted or never run.
"""

import re
from collections.abc import Callable, Iterator

from polity_cli.errors import PolityError, StillWorking, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition, with_env_file
from polity_cli.jobs.schedulers.timers import install
from polity_cli.jobs.schedulers.timers.on_calendar import timer_zone
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, has_values_in_unit, path_of
from polity_cli.system import systemd
from polity_cli.system.programs import own_program
from polity_cli.system.unit_files import FileChanges, apply, args_of, command_line, read

type Repair = Callable[[JobUnits, JobDefinition], FileChanges]
_COMMAND = re.compile(r"^(ExecStart=-?)(.+)", re.MULTILINE)


def repair_jobs() -> StillWorking | None:
    """Apply all repairs to each job of this machine. Return an error that lists the jobs that still need one.

    No run is started or interrupted. Raises Unfit.
    """
    failures = list(_repair_each())
    if JobUnits.all():
        systemd.systemctl("daemon-reload")  # also if only an interrupted upgrade has written files
    for units in JobUnits.all():
        with install.changing(units):
            install.revive_timer(units)
    if not failures:
        return None
    return StillWorking(
        "; ".join(failures),
        hint="such a job keeps running as before. Run `polity job add` for it again; `polity export` shows "
        "its definition",
    )


def _repair_each() -> Iterator[str]:
    for units in JobUnits.all():
        try:
            with install.changing(units):
                for repair in _REPAIRS:
                    _apply(repair, units)
        except PolityError as error:
            yield f"the job {units.name} was not upgraded: {error}"
    for units in JobUnits.partly_removed():
        with install.changing(units):
            apply(_removal_note_without_values(units))


def _apply(repair: Repair, units: JobUnits) -> None:
    job = units.definition()
    if job is None:  # `polity doctor` reports this
        return
    changes = repair(units, job)
    if path_of(units.timer) in changes.paths:
        # Otherwise the reload would apply the new times since the timer last fired, and start the job now.
        install.restart_timer(units)
    if changes.paths:
        apply(changes)
        install.give_hashes_to_agent(units)


def _move_env_values(units: JobUnits, job: JobDefinition) -> FileChanges:
    """Move the --env values that 0.11.0 and earlier have stored in the units to an env file."""
    if not has_values_in_unit(job):
        return FileChanges({}, [])
    job = job._replace(env_id=1)
    private = units.env_file(job).files(job.env)
    written = dict(private)
    # The main service comes last, because it shows whether the repair is still due.
    for path in map(path_of, (units.manual, units.service)):
        if match := _COMMAND.search(text := read(path)):
            args = args_of(match[2])
            if command_line(args) != match[2] or JobDefinition.of(args) is None:
                raise Unfit(f"the command in {path} was edited, so polity cannot be sure of its --env values")
            _check_same_version(args[: args.index("supervise") - 1])
            written[path] = text.replace(match[0], match[1] + command_line(with_env_file(args, job.env_id)))
    return FileChanges(written, [], private)


def _rename_timer_zone(units: JobUnits, job: JobDefinition) -> FileChanges:
    """Replace a zone such as CET in the timer, which systemd may read as "only in winter time"."""
    path, zone = path_of(units.timer), job.schedule.zone
    text = read(path)
    repaired = re.sub(rf"(?m)^(OnCalendar=.* ){re.escape(zone)}$", rf"\g<1>{timer_zone(zone)}", text)
    return FileChanges({} if repaired == text else {path: repaired}, [])


def _check_same_version(program: list[str]) -> None:
    """Raise Unfit if a unit starts another installation of polity, which might not understand the result."""
    own = own_program()
    if program != own and systemd.run(*program, "--version") != systemd.run(*own, "--version"):
        raise Unfit(f"it runs {program[0]}, which is another version of polity")


def _removal_note_without_values(units: JobUnits) -> FileChanges:
    """Drop the --env values from the copy of a unit that an interrupted `polity job remove` has left."""
    job = units.removed_definition()
    if job is None or not has_values_in_unit(job):
        return FileChanges({}, [])
    return FileChanges({units.removal_note: install.removal_note_of(job)}, [])


_REPAIRS: tuple[Repair, ...] = (_rename_timer_zone, _move_env_values)
