"""Finds the *dangers* of a service: what lets it run on two nodes or lose data, although polity works.

`polity service add` refuses a new danger (`setup/new_dangers.py`). One that a service already has never stops
it, and appears in `polity status`. Each hint also says how to confirm that the case is harmless.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import neighbours
from polity_cli.services.units.fences import watchdog_devices
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.mounts import Mount
from polity_cli.services.units.storage.registry import storage_of
from polity_cli.system.manual import manual_page
from polity_cli.system.shell import shell_option
from polity_cli.system.systemd import State


class Danger(NamedTuple):
    """A danger. Two definitions have the same one if the `subject` is the same."""

    subject: str
    text: str
    hint: str

    @property
    def problem(self) -> ServiceProblem:
        return ServiceProblem(Effect.DOUBTFUL, self.text, self.hint)


def dangers_of(
    definition: Definition, states: Mapping[str, State], options: Sequence[str] = ()
) -> Iterator[Danger]:
    """Yield the dangers of a definition on this node. Raises Unfit.

    With the supervisor's `options`, a hint may contain a complete command. They can be secret, so a report
    must not have them.
    """
    # A unit without a usable file is reported elsewhere, and shows neither its type nor its disk.
    loaded = {
        unit: state for unit, state in states.items() if not kind_of(unit, state).unit_file_problem(state)
    }
    definition = definition._replace(units=tuple(loaded))
    yield from _unlisted_disks(definition, loaded, options)
    yield from _mounts_of_other_roles(definition, loaded)
    yield from _unlisted_layers(definition, loaded)
    yield from _unfenced_mirrors(definition)
    yield from _pauses(definition)
    for unit, state in loaded.items():
        yield from _unreliable_stop(definition, unit, state)


def _unlisted_disks(
    definition: Definition, states: Mapping[str, State], options: Sequence[str]
) -> Iterator[Danger]:
    for name, resource in neighbours.unlisted_disks(definition, states):
        remedy = "list it in `polity service add`, with a --fence"
        if options:
            remedy = neighbours.how_to_list_mount(name, definition, options)
        yield Danger(
            name,
            f"{resource} needs {name}, which stays mounted when the role moves. If the nodes share that "
            "disk, this can destroy it",
            f"for a shared disk, {remedy}. If each node has its own, {_confirm(name)}",
        )


def _mounts_of_other_roles(definition: Definition, states: Mapping[str, State]) -> Iterator[Danger]:
    for unit, mount, role in neighbours.mounts_of_other_roles(definition, states):
        yield Danger(
            f"{unit} without {mount}",
            f"{unit} needs {mount}, which belongs to the role {role}. If the two roles run on different "
            f"nodes, {unit} writes its data into the empty mount point",
            f"list {unit} in the `polity service add` of {role} instead. If it works without that disk, "
            f"{_confirm(mount)}",
        )


def _unlisted_layers(definition: Definition, states: Mapping[str, State]) -> Iterator[Danger]:
    """Yield a danger for each storage layer below the mounts that no stop command seems to close."""
    stop_commands = " ".join(
        states[unit][key] for unit in definition.before_mounts for key in ("ExecStop", "ExecStopPost")
    )
    for unit in definition.mounts:
        for layer in disks.pools_below(unit) + disks.layers_below(Mount.of(unit).device):
            if definition.is_local(layer.name) or re.search(layer.kind.programs, stop_commands):
                continue
            sample = layer.kind.sample
            resource = f"{sample}@{layer.name}" if sample else "a unit that starts and stops it"
            yield Danger(
                f"{layer.kind.title} {layer.name}",
                f"{unit} is on the {layer.kind.title} {layer.name}, which stays active when the role moves. "
                "If the nodes share it, this can destroy it",
                f'list {resource} before the mount; see "LVM and LUKS" in '
                f"{manual_page('reference/storage.md')}. If each node has its own, {_confirm(layer.name)}",
            )


def _unfenced_mirrors(definition: Definition) -> Iterator[Danger]:
    if definition.fence == Fence.DISK or not definition.mounts:
        return
    with suppress(Unfit, OSError):  # most disks are no mirror
        for problem in storage_of(definition).problems_without_fence():
            yield Danger(problem.text, problem.text, problem.hint)


def _pauses(definition: Definition) -> Iterator[Danger]:
    if definition.fence != Fence.WATCHDOG or definition.is_never_paused or not watchdog_devices.is_virtual():
        return
    for unit in definition.mounts:
        if not definition.is_local(unit) and Mount.of(unit).has_disk:
            yield Danger(
                f"a pause with {unit}",
                "pausing this virtual machine also stops its watchdog. After a pause longer than the lease, "
                f"two nodes would write to {unit}, which can destroy the file system",
                "use --fence disk, or --fence manual if the disk has neither SCSI reservations nor DRBD. If "
                "you always drain this node before a snapshot, a suspend or a migration, add "
                "--never-paused to `polity service add`",
            )


def _unreliable_stop(definition: Definition, unit: str, state: State) -> Iterator[Danger]:
    if definition.is_local(unit):
        return
    kind = kind_of(unit, state)
    if kind.is_never_undone(state):
        yield Danger(
            f"no stop of {unit}",
            f"{unit} has no ExecStop=, so what it starts outside its own processes stays active when the "
            "role moves",
            f"give it an ExecStop= command. If there is nothing to undo, {_confirm(unit)}",
        )
    elif definition.fence is None and kind.needs_fence(state):
        yield Danger(
            f"no fence for {unit}",
            f"{unit} needs a --fence, because killing its processes does not stop what it has started. If "
            "its stop fails on an unreachable node, it runs on two nodes",
            "add a fence to `polity service add`: with --fence watchdog such a node resets itself, and with "
            "--fence manual failover waits for an operator. Use --fence none if a second copy does no harm",
        )


def _confirm(name: str) -> str:
    return f"add {shell_option('--local', name)} to `polity service add`"
