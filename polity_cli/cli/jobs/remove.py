"""Implements `polity job remove`, which deletes a job and, on the last node, retires its role."""

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.retirement import retire
from polity_cli.cli.services.add import preview
from polity_cli.core.config.paths import expand_home
from polity_cli.errors import ElectionAborted
from polity_cli.jobs.schedulers import scheduler
from polity_cli.jobs.schedulers.cron import cron_entries
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.removal import check_not_running_from_cron, check_not_running_in_unit
from polity_cli.jobs.schedulers.timers import install
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, path_of
from polity_cli.system import crontab
from polity_cli.system.unit_files import FileChanges


def carry_out(invocation: Invocation, role: str, *, dry_run: bool) -> Answer:
    if JobFile.of(role).exists():
        return _remove_entry(invocation, role, dry_run=dry_run)
    return _remove_units(invocation, role, dry_run=dry_run)


def _remove_entry(invocation: Invocation, role: str, *, dry_run: bool) -> Answer:
    file = JobFile.of(role)
    data = {"role": role, "files": [file.path], "retired": False}
    check_not_running_from_cron(role)
    if dry_run:
        effect = f"would delete the job's entry from your crontab, and {file.output_folder}"
        return preview(data, FileChanges({}, [file.path]), [effect])
    with crontab.editing(expand_home("~")):
        definition = file.definition()
        cron_entries.remove(file)
    text = f"{role} is removed from this node and from your crontab."
    if definition is not None:
        data["retired"], sentence = retire(invocation, definition.role, definition.options)
        text += f" {sentence}"
    return Answer({"outcome": "removed", **data}, text)


def _remove_units(invocation: Invocation, role: str, *, dry_run: bool) -> Answer:
    units = JobUnits.of(role)
    changes = install.plan_removal(units)
    data = {"role": role, "files": changes.paths, "retired": False}
    if not changes.paths and units.removed_definition() is None:
        scheduler.check_not_of_other_user(role, invocation.settings)
        return Answer({"outcome": "not_added", **data}, f"the job {role} was not added on this node")
    check_not_running_in_unit(role)
    if dry_run:
        return preview(data, changes, [f"would delete {units.output_folder}"])

    sentences = [f"{role} is removed from this node."]
    with install.changing(units):
        definition = units.definition() or units.removed_definition()
        install.remove(units, install.plan_removal(units))
        if definition is not None:
            is_retired, sentence = retire(invocation, definition.role, definition.options)
            if invocation.interruption.signal:
                raise ElectionAborted(
                    f"interrupted; {role} is removed from this node, but its role may not be retired",
                    may_take_effect=True,
                    hint="run the same command again",
                )
            data["retired"] = is_retired
            sentences.append(sentence)
        install.delete_removal_note(units)
    if units.has_drop_ins():
        sentences.append(f"Your drop-ins remain in {path_of(units.service)}.d.")
    return Answer({"outcome": "removed", **data}, " ".join(sentences))
