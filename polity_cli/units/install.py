"""Writes and removes the files of a tie, in an order that is safe at every step."""

import os
from collections.abc import Mapping
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import files, systemd
from polity_cli.system.clock import boottime_s
from polity_cli.units.group import PATIENCE_S, Group
from polity_cli.units.tie import Tie, command_line, drop_in_of


class Changes(NamedTuple):
    """The text of each file to write, by its path, and the files to delete."""

    written: Mapping[str, str]
    deleted: list[str]

    @property
    def paths(self) -> list[str]:
        return [*self.written, *self.deleted]


def plan(tie: Tie, wanted: Mapping[str, str]) -> Changes:
    """What differs between this machine's files of the tie and the `wanted` ones."""
    drop_ins = [path for path in sorted(glob(drop_in_of("*"))) if tie.condition in _read(path)]
    present = filter(os.path.exists, [*drop_ins, tie.supervisor_file])
    return Changes(
        {path: text for path, text in wanted.items() if _read(path) != text},
        [path for path in present if path not in wanted],
    )


def tie_of_role(role: str) -> Tie | None:
    """The tie that has this role on this machine."""
    word = f" {command_line([f'--role={role}'])} "
    return next((tie for tie in Tie.all() if word in _read(tie.supervisor_file)), None)


def add(tie: Tie, changes: Changes) -> None:
    """Tie the unit, and stand by. Without changes, a unit that runs under its role goes on. Raises Unfit."""
    if changes.paths:
        _stop_supervisor(tie)
        _apply(changes)
    systemd.systemctl("enable", "--", tie.supervisor)  # also reloads the units
    if not _is_active(tie.supervisor):
        _end(tie)
    systemd.systemctl("start", "--", tie.supervisor)


def remove(tie: Tie, changes: Changes) -> None:
    """Stop the unit, give its role back, and untie it. Raises Unfit."""
    if os.path.exists(tie.supervisor_file):
        _stop_supervisor(tie)
        systemd.systemctl("disable", "--no-reload", "--", tie.supervisor)
    _apply(changes)
    systemd.systemctl("daemon-reload")
    if _is_active(tie.supervisor):  # until the reload, a start of the unit starts it too
        systemd.systemctl("stop", "--", tie.supervisor)


def _stop_supervisor(tie: Tie) -> None:
    if _is_active(tie.supervisor):
        systemd.systemctl("stop", "--no-block", "--", tie.supervisor)
        _end(tie)  # systemd stops the unit first, and might wait for ever
        systemd.systemctl("stop", "--", tie.supervisor)


def _is_active(unit: str) -> bool:
    return systemd.show([unit], ["ActiveState"])[0]["ActiveState"] not in ("inactive", "failed")


def _end(tie: Tie) -> None:
    if not Group(tie).end(boottime_s() + PATIENCE_S):
        raise Unfit(f"cannot end {tie.unit}", hint="end its processes, and run this command again")


def _apply(changes: Changes) -> None:
    umask = os.umask(0o022)  # every user may run `systemctl cat`
    try:
        for path, text in changes.written.items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            files.replace(path, os.fsencode(text), 0o644)
        for path in changes.deleted:
            os.unlink(path)
            if (folder := os.path.dirname(path)).endswith(".d") and not os.listdir(folder):
                os.rmdir(folder)
    except OSError as error:
        raise Unfit(
            f"cannot change {error.filename or 'a file'}: {error.strerror}",
            hint="correct that, and run this command again",
        ) from None
    finally:
        os.umask(umask)


def _read(path: str) -> str:
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""
