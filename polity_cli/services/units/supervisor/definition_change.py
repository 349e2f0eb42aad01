"""Determines whether a changed definition requires a service restart or a new supervisor on the holder."""

from polity_cli.core.wire.fence import Fence
from polity_cli.services.units.managed_service import SupervisorCommand

_IDENTITY = ("role", "namespace", "state-dir")
"""The options that determine which role a supervisor holds, and where its run file is."""


def identity_change(old: SupervisorCommand, new: SupervisorCommand) -> str:
    """Return why the new definition needs a new supervisor rather than a reload, or ""."""
    for name in _IDENTITY:
        if old.value(name) != new.value(name):
            return f"--{name} has changed"
    return ""


def restart_cause(old: SupervisorCommand, new: SupervisorCommand) -> str:
    """Return why the resources must restart, or "". Appending a service to the list needs no restart."""
    if (old.value("fence") or Fence.NONE) != (new.value("fence") or Fence.NONE):
        return "--fence has changed"
    before = old.definition(default_role="")
    after = new.definition(default_role="")
    if after.units[: len(before.units)] != before.units or after.mounts != before.mounts:
        return "the units have changed"
    return ""


def changes_resources(old: SupervisorCommand, new: SupervisorCommand) -> bool:
    """Return whether the units, addresses or fence differ, so that the service may fail afterwards."""
    if old.units != new.units or restart_cause(old, new):
        return True
    return any(old.values(name) != new.values(name) for name in ("ip", "interface"))


def why_seat_is_lost(seat: int, new: SupervisorCommand) -> str:
    """Return why the holder of this seat must give it up, or ""."""
    return f"--max no longer includes seat {seat}" if seat > int(new.value("max") or 1) else ""
