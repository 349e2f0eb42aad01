"""Installs and removes the systemd units of a job. Each operation is safe to repeat after an interruption."""

import fcntl
import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from polity_cli.errors import Unfit
from polity_cli.services.jobs import timer_stamp
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.unit_files import JobUnits, path_of
from polity_cli.system import files, needrestart, systemd
from polity_cli.system.clock import time
from polity_cli.system.unit_files import DROP_IN, FileChanges, apply, read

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


def with_default_environment(job: JobDefinition) -> JobDefinition:
    """Return the job with cron's environment enabled if it is new. An existing job keeps its setting."""
    old = JobUnits.of(job.role).definition()
    return job._replace(has_cron_environment=old is None or old.has_cron_environment)


def with_default_umask(job: JobDefinition) -> JobDefinition:
    """Return the job with cron's umask enabled if it uses cron's environment.

    An existing job keeps its umask setting, unless its environment setting changes.
    """
    old = JobUnits.of(job.role).definition()
    if old is not None and old.has_cron_environment == job.has_cron_environment:
        return job._replace(has_cron_umask=old.has_cron_umask)
    return job._replace(has_cron_umask=job.has_cron_environment)


def plan(wanted: Mapping[str, str]) -> FileChanges:
    """Return the changes needed to write `wanted`, which maps each path to its contents."""
    return FileChanges({path: text for path, text in wanted.items() if read(path) != text}, [])


def plan_removal(units: JobUnits) -> FileChanges:
    """Return the changes that delete the job's files from this machine."""
    names = units.timer, units.marker, _copied_drop_in_path(units), units.manual, units.service
    return FileChanges({}, [path for path in map(path_of, names) if os.path.lexists(path)])


def add(units: JobUnits, changes: FileChanges, *, catches_up: bool) -> bool:
    """Write the units and start the timer, and return whether anything has changed. Raises Unfit.

    A run in progress is not interrupted.
    """
    needrestart.exempt_units()
    delete_removal_note(units)
    if is_up_to_date(units, changes):
        return False
    if catches_up and not _is_catching_up(units):
        timer_stamp.write(units, time())
    apply(changes)
    systemd.systemctl("enable", "--", units.timer)  # also reloads the units, and so sets the new times
    systemd.systemctl("start", "--", units.timer, units.marker)
    if not catches_up:
        timer_stamp.delete(units)
    return True


def is_up_to_date(units: JobUnits, changes: FileChanges) -> bool:
    """Return whether the timer is already running with this definition."""
    if changes.paths:
        return False
    states = systemd.show([units.timer, units.service], ["NeedDaemonReload"])
    is_loaded = all(state["NeedDaemonReload"] == "no" for state in states)
    return is_loaded and units.is_enabled() and units.is_active()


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
        apply(FileChanges({path: ""}, []))
        os.chmod(path, 0o600)  # the originals may not be readable by other users
        apply(FileChanges({path: text}, []))
        systemd.systemctl("daemon-reload")


def _drop_ins_of(unit: str) -> list[str]:
    (state,) = systemd.show([unit], ["DropInPaths"])
    return list(systemd.names_in(state["DropInPaths"]))


def _copied_drop_in_path(units: JobUnits) -> str:
    """Return the relative path of the drop-in that `copy_drop_ins` writes."""
    return f"{units.manual}.d/{DROP_IN}"


def remove(units: JobUnits, changes: FileChanges) -> None:
    """Stop the job on this node, and delete its units and its saved output. Raises Unfit."""
    names = [units.timer, units.marker, units.service, units.manual]
    if present := [name for name in names if path_of(name) in changes.deleted]:
        systemd.run("systemctl", "stop", "--", *present, timeout_s=None)
    if units.timer in present:
        systemd.systemctl("disable", "--no-reload", "--", units.timer)
    with suppress(Unfit):  # systemd has already unloaded the units that have not failed
        systemd.systemctl("reset-failed", "--", *names)
    timer_stamp.delete(units)
    shutil.rmtree(units.output_folder, ignore_errors=True)
    if units.definition() is not None:
        with suppress(Unfit):  # a full disk must not prevent the removal
            apply(FileChanges({units.removal_note: read(path_of(units.service))}, []))
    apply(changes)
    systemd.systemctl("daemon-reload")


def delete_removal_note(units: JobUnits) -> None:
    """Delete the note that `remove` has left. Raises Unfit."""
    if os.path.exists(units.removal_note):
        apply(FileChanges({}, [units.removal_note]))
