"""Manages a mount unit as a resource. `resources/mounts.py` talks to the kernel."""

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import override

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.kinds.interface import (
    ResourceContext,
    ResourceKind,
    activity,
    related,
)
from polity_cli.services.units.resources.mounts import Mount, is_system_mount_point
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.stop_steps import StopSteps
from polity_cli.system import systemd
from polity_cli.system.clock import boottime_s, monotonic
from polity_cli.system.systemd import ActiveState, State, UnitResult, is_down
from polity_cli.system.unit_files import DROP_IN, command_line, read

FSTAB = "/etc/fstab"
DISK_WRITERS = ("systemd-fsck@", "systemd-makefs@", "systemd-growfs@")
"""systemd starts these for a mount even if a condition skips the mount itself."""
_FSTAB_HINT = "list the mount in /etc/fstab with the option noauto, and run `systemctl daemon-reload`"
_KILL_DELAY_S = 0.5
"""The time between SIGTERM and SIGKILL for processes that keep a mount busy.

It is short, because a shell ignores SIGTERM and would delay a switchover.
"""


class MountKind(ResourceKind):
    """A mount unit. It has stopped only when the file system is unmounted in every namespace."""

    missing_unit_hint = _FSTAB_HINT
    missing_file_hint = "attach the disk"

    # Admission and inspection

    @override
    def check(self, state: State, state_dir: str) -> None:
        point = state["Where"]
        if not point:  # the unit is missing, which the inspection reports
            return
        needed = map(os.path.realpath, (state_dir, "/var/lib/serf", sys.executable, __file__))
        if is_system_mount_point(point) or any(f"{path}/".startswith(f"{point}/") for path in needed):
            raise BadInput(f"each node needs its own {point}", hint="list only mounts that the nodes share")

    @override
    def unit_file_problem(self, state: State) -> ServiceProblem | None:
        problem = super().unit_file_problem(state)
        if problem is None and not state["FragmentPath"]:
            return ServiceProblem(Effect.UNFIT, f"{state['Where']} was mounted by hand", _FSTAB_HINT)
        return problem

    @override
    def problems(self, states: Mapping[str, State]) -> Iterator[ServiceProblem]:
        state = states[self.name]
        if state["TriggeredBy"]:
            hint = "remove the automount, and run `systemctl daemon-reload`"
            yield ServiceProblem(Effect.DOUBTFUL, f"{self.name} has an automount", hint)
        if is_auto_mounted(state["Where"], read(FSTAB)):
            yield ServiceProblem(
                Effect.UNGUARDED, f"`mount -a` would mount {state['Where']} on a standby", _FSTAB_HINT
            )
        yield from _other_mounts_of_device(self.name, states)

    @override
    def needed_file(self, state: State) -> str:
        needed = set(related(state, "Requires", "Wants")) - set(self.companions(state))
        if any(name.endswith(".service") for name in needed) or not state["FragmentPath"]:
            return ""
        source = disks.source_of(state["Id"])
        return source if source.startswith("/dev/") else ""

    @override
    def may_outlive_processes(self, state: State) -> bool:
        return True

    @override
    def stays_active_if_omitted(self, state: State) -> bool:
        return True

    # Files

    @override
    def drop_in(self, service: ManagedService, definition: Definition, state: State) -> str:
        return "StartLimitIntervalSec=0\n\n[Mount]\nLazyUnmount=no\n"

    @override
    def other_drop_ins(self, service: ManagedService, state: State) -> dict[str, str]:
        if state["SourcePath"] != FSTAB:
            return {}
        text = _fsck_drop_in(service, state["FragmentPath"], f"{systemd.FOLDER}/{self.name}.d/{DROP_IN}")
        return {f"systemd-fsck@.service.d/zz-polity-{self.name}.conf": text}

    @override
    def companions(self, state: State) -> list[str]:
        return [name for name in related(state, "Requires", "Wants") if name.startswith(DISK_WRITERS)]

    # While running

    @override
    def prepare_start(self, resources: ResourceContext) -> None:
        resources.mount(self.name)  # reads the unit now, because fstab may change before the stop

    @override
    def observe(self, resources: ResourceContext, state: State) -> ResourceObservation:
        if not is_down(state):
            with suppress(Unfit, OSError):
                resources.mount(self.name).record_if_mounted()
        return ResourceObservation()

    # Stopping

    @override
    def presence(self, resources: ResourceContext, state: State, *, is_thorough: bool) -> str:
        return resources.mount(self.name).presence(is_thorough=is_thorough) or activity(self.name, state)

    @override
    def is_stopping(self, state: State) -> bool:
        """Return whether an unmount is in progress.

        A queued stop does not count, because during a shutdown it is only waiting for the supervisor.
        """
        return state["ActiveState"] == ActiveState.DEACTIVATING

    @override
    def remove(self, resources: ResourceContext, state: State, steps: StopSteps) -> str:
        # This comes first, because it records what is mounted.
        remaining = resources.presence(self.name, state)
        if remaining and self.name in resources.definition.mounts:
            self._record_mounted_disk(resources, steps)
        steps.ask_systemd(self.name, state)
        if remaining and self.name in resources.definition.mounts:
            self._evict(resources, state, steps)
        elif remaining and is_down(state):  # a follower, whose users are not signalled
            steps.attempt(self.name, "unmount", partial(resources.mount(self.name).evict, signal_number=None))
        return remaining

    def _record_mounted_disk(self, resources: ResourceContext, steps: StopSteps) -> None:
        """Record that the disk is mounted. Writes can continue after it has left the mount table."""
        mount = resources.mount(self.name)
        if mount.has_disk and (self.name in steps.mounted or mount.record_if_mounted()):
            steps.mounted.add(self.name)
            resources.mounted_s = boottime_s()

    def _evict(self, resources: ResourceContext, state: State, steps: StopSteps) -> None:
        """Free the mount by force. systemd tries first, because it can stop the mount's users cleanly."""
        stop = steps.attempts.get((self.name, "stop"))
        was_repeated = stop is not None and stop.number > 1
        has_failed = is_down(state) or (was_repeated and state["Result"] != UnitResult.SUCCESS)
        if has_failed or steps.is_hurried:
            number = self._signal_for_users(steps)
            steps.attempt(self.name, f"evict {number}", partial(resources.mount(self.name).evict, number))

    def _signal_for_users(self, steps: StopSteps) -> signal.Signals:
        """Return SIGTERM at first, and SIGKILL once the grace period for the mount's users is over."""
        if steps.is_killed:
            return signal.SIGKILL
        sigterm_sent_s = steps.sigterm_sent_s.setdefault(self.name, monotonic())
        return signal.SIGKILL if monotonic() > sigterm_sent_s + _KILL_DELAY_S else signal.SIGTERM


def is_auto_mounted(point: str, fstab: str) -> bool:
    """Return whether `mount -a` would mount this point. It bypasses systemd, so it needs no daemon-reload."""
    for fields in map(str.split, fstab.splitlines()):
        if len(fields) < 2 or fields[0].startswith("#"):
            continue
        where = os.path.normpath(fields[1].replace("\\040", " "))
        options = fields[3].split(",") if len(fields) > 3 else []
        if where == point and "noauto" not in options:
            return True
    return False


def _other_mounts_of_device(unit: str, resources: Mapping[str, State]) -> Iterator[ServiceProblem]:
    """Yield a problem for each other mount that a stop would unmount too, such as a btrfs subvolume."""
    mount = Mount.of(unit)
    points = set(mount.points_of_device())
    managed = {*service.definition().mounts for service in ManagedService.all()}
    for name in managed - resources.keys():
        with suppress(Unfit):  # a missing unit is reported by the service that it belongs to
            other = Mount.of(name)
            if other.shares_device_with(mount):
                points.add(other.point)
    for point in sorted(points - {state["Where"] for state in resources.values()}):
        text = f"{point} is on {mount.device} too, which only one node may use"
        yield ServiceProblem(
            Effect.DOUBTFUL, text, "list all mounts of that device in one `polity service add`"
        )


def _fsck_drop_in(service: ManagedService, mount_file: str, mount_drop_in: str) -> str:
    """Return a drop-in for all systemd-fsck@ instances that skips a managed disk if there is no permit.

    An instance is named after its device. polity does not know that name if fstab was edited just before a
    reboot.
    """
    test = 'test -e "$1" || test ! -e "$2" || ! grep -qsxF "Requires=$4" "$3"'
    args = ["/bin/sh", "-c", test, "polity", service.permit, mount_drop_in, mount_file]
    return f"""[Service]
# Another node may have the disk of this mount. All other disks are checked as usual.
ExecCondition={command_line(args)} %n
"""
