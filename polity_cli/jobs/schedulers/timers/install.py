"""Installs and removes the systemd units of a job. Each operation is safe to repeat after an interruption."""

import fcntl
import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from polity_cli.core.config.settings import load
from polity_cli.errors import PolityError, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.scheduler import JobPlan
from polity_cli.jobs.schedulers.timers import env_files, timer_stamp
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, path_of
from polity_cli.system import files, needrestart, systemd
from polity_cli.system.clock import time
from polity_cli.system.unit_files import DROP_IN, FileChanges, apply, command_line, read

_LOCK_FOLDER = "/run/polity-job-locks"


def check_root() -> None:
    """Raise Unfit unless this process can change and start units."""
    if not systemd.is_running():
        raise Unfit("systemd is not running on this machine", hint="use `polity run --slot` with cron")
    if os.geteuid():
        raise Unfit("only root can change or start a job", hint="run it with sudo")


@contextmanager
def changing(units: JobUnits) -> Iterator[None]:
    """Hold a lock that serializes changes to this job on this node. Raises Unfit."""
    check_root()
    try:
        files.make_private_folder(_LOCK_FOLDER)
        fd = os.open(f"{_LOCK_FOLDER}/{units.name}", os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Unfit(
            f"cannot write in {_LOCK_FOLDER}: {error.strerror}",
            hint="check that the directory is writable and has free space (`df -h`), and run this command "
            "again",
        ) from None
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
    finally:
        os.close(fd)


def plan(units: JobUnits, job: JobDefinition, polity: Sequence[str]) -> FileChanges:
    """Return the changes that install the job. `polity` is the command that starts polity.

    Raises BadInput.
    """
    job = job._replace(env_id=_env_id_for(job, units.definition()))
    private = units.env_file(job).files(job.env) if job.env else {}
    wanted = private | units.files(job, polity)  # a unit must find its env file
    written = {path: text for path, text in wanted.items() if read(path) != text}
    unused = [path for path in env_files.installed_paths(units.name) if path not in private]
    return FileChanges(written, unused, private)


def _env_id_for(job: JobDefinition, old: JobDefinition | None) -> int:
    if not job.env:
        return 0
    if old is None or not old.env_id:
        return 1
    return old.env_id if old.env == job.env else old.env_id + 1


def give_hashes_to_agent(units: JobUnits) -> None:
    """Let the job's agent read the hashes of the --env values, even if it does not run as root."""
    job = units.definition()
    if job is not None and job.env_id:
        with suppress(PolityError):  # the agent reports a broken configuration
            state_dir = load(**job.location, environ={}).state_dir
            units.env_file(job).give_hashes_to_agent(state_dir)


def plan_removal(units: JobUnits) -> FileChanges:
    """Return the changes that delete the job's files from this machine."""
    names = units.timer, units.marker, _copied_drop_in_path(units), units.manual, units.service
    present = [path for path in map(path_of, names) if os.path.lexists(path)]
    return FileChanges({}, [*present, *env_files.installed_paths(units.name)])


def add(plans: Sequence[JobPlan]) -> None:
    """Write the units and start the timers, with one reload. No run is interrupted. Raises Unfit."""
    needrestart.exempt_units()
    for each in plans:
        units = JobUnits.of(each.job.role)
        delete_removal_note(units)
        if each.has_changes and each.job.catches_up and not _is_catching_up(units):
            timer_stamp.write(units, time())
        apply(each.files._replace(deleted=[]))
        give_hashes_to_agent(units)
    changed = {JobUnits.of(each.job.role): each for each in plans if each.has_changes}
    if not changed:
        return
    # This also reloads the units, and so sets the new times.
    systemd.systemctl("enable", "--", *(units.timer for units in changed))
    # Until that reload, systemd would have started a job with its previous env file.
    unused = [*each.files.deleted for each in changed.values()]
    apply(FileChanges({}, [path for path in unused if os.path.lexists(path)]))
    systemd.systemctl("start", "--", *[*(units.timer, units.marker) for units in changed])
    for units, each in changed.items():
        revive_timer(units)
        if not each.job.catches_up:
            timer_stamp.delete(units)


def is_up_to_date(units: JobUnits, changes: FileChanges) -> bool:
    """Return whether the timer is already running with this definition."""
    if changes.paths:
        return False
    states = systemd.show([units.timer, units.service], ["NeedDaemonReload"])
    is_loaded = all(state["NeedDaemonReload"] == "no" for state in states)
    return is_loaded and units.is_enabled() and units.is_active() and not _is_elapsed(units)


def restart_timer(units: JobUnits) -> None:
    """Make an active timer count from now, so that it does not fire for an earlier time. Raises Unfit."""
    if _is_catching_up(units):
        timer_stamp.write(units, time())
    systemd.systemctl("try-restart", "--", units.timer)


def revive_timer(units: JobUnits) -> None:
    """Restart a timer for which systemd has found no next time, because a reload does not. Raises Unfit."""
    if _is_elapsed(units):
        restart_timer(units)


def _is_elapsed(units: JobUnits) -> bool:
    (state,) = systemd.show([units.timer], ["SubState"])
    return state["SubState"] == "elapsed"


def _is_catching_up(units: JobUnits) -> bool:
    """Return whether --catch-up is already in effect, so that the timer's stamp may record a missed time."""
    installed = units.definition()
    return installed is not None and installed.catches_up and units.is_active()


def copy_drop_ins(units: JobUnits) -> None:
    """Copy the drop-ins of the scheduled service to the manual one.

    A symlink to their directory would not work, because systemd ignores it. Raises Unfit.
    """
    shared = _drop_ins_of(units.manual)
    text = ""
    for source in _drop_ins_of(units.service):
        if source not in shared:
            text += f"# `polity job run` has copied this from {source}.\n{read(source)}\n\n"
    path = path_of(_copied_drop_in_path(units))
    if text != read(path):
        apply(FileChanges({path: text}, [], [path]))  # the originals may not be readable by other users
        systemd.systemctl("daemon-reload")


def _drop_ins_of(unit: str) -> list[str]:
    (state,) = systemd.show([unit], ["DropInPaths"])
    return list(systemd.names_in(state["DropInPaths"]))


def _copied_drop_in_path(units: JobUnits) -> str:
    """Return the relative path of the drop-in that `copy_drop_ins` writes."""
    return f"{units.manual}.d/{DROP_IN}"


def disable_timers(jobs: Iterable[JobUnits]) -> None:
    """Start no further run of these jobs, even after a reboot. Raises Unfit."""
    if timers := [units.timer for units in jobs if os.path.exists(path_of(units.timer))]:
        systemd.systemctl("disable", "--now", "--no-reload", "--", *timers)


def remove(units: JobUnits) -> None:
    """Stop the job on this node, and delete its units and its saved output. Raises Unfit."""
    changes = plan_removal(units)
    names = [units.timer, units.marker, units.service, units.manual]
    if present := [name for name in names if path_of(name) in changes.deleted]:
        systemd.run("systemctl", "stop", "--", *present, timeout_s=None)
    disable_timers([units])
    with suppress(Unfit):  # systemd has already unloaded the units that have not failed
        systemd.systemctl("reset-failed", "--", *names)
    timer_stamp.delete(units)
    shutil.rmtree(units.output_folder, ignore_errors=True)
    if (job := units.definition()) is not None:
        with suppress(Unfit):  # a full disk must not prevent the removal
            apply(FileChanges({units.removal_note: removal_note_of(job)}, []))
    apply(changes)
    systemd.systemctl("daemon-reload")


def removal_note_of(job: JobDefinition) -> str:
    """Return the text of `JobUnits.removal_note`."""
    return f"[Service]\nExecStart={command_line(job.args())}\n"


def delete_removal_note(units: JobUnits) -> None:
    """Delete the note that `remove` has left. Raises Unfit."""
    if os.path.exists(units.removal_note):
        apply(FileChanges({}, [units.removal_note]))
