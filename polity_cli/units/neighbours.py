"""Reads systemd's graph in both directions, and names the units that do not move with a tie."""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from polity_cli.system import systemd
from polity_cli.system.systemd import State
from polity_cli.units.containers import Container
from polity_cli.units.definition import Definition, Fence, is_mount
from polity_cli.units.mounts import is_of_the_system

_NEEDS = ("Requires", "BindsTo", "Requisite", "Wants")
_NEEDED_BY = ("RequiredBy", "RequisiteOf", "BoundBy")
_PROPERTIES = ("Type", "RemainAfterExit", "Where", "LoadState", *_NEEDS, *_NEEDED_BY)


def left_behind(
    definition: Definition, states: Mapping[str, State], options: Sequence[str]
) -> Iterator[tuple[str, str]]:
    """Yield each problem with a hint. `options` are those of the supervisor. Raises Unfit."""
    moving = systemd.closure(definition.units, ["BoundBy"], _PROPERTIES)

    def line(units: Sequence[str], *more: str) -> str:
        own = (it for it in options if it != "--max=1" and not (more and it.startswith("--fence=")))
        return f"`{shlex.join(['polity', 'service', 'add', *units, *own, *more])}`"

    for name, state, member in _reached(moving, _NEEDS):
        if is_mount(name):
            fence = [] if definition.fence == Fence.WATCHDOG else ["--fence=manual"]
            yield (
                f"{member} needs {name}, which stays mounted when the role moves. If the nodes share that "
                "disk, this can destroy it",
                f"for a shared disk, run {line([name, *definition.units], *fence)}",
            )
        elif (
            state["Type"] == "oneshot"
            and state["RemainAfterExit"] == "yes"
            and not name.startswith("systemd-")
        ):
            yield (
                f"{member} needs {name}, whose work stays when the role moves",
                f"if that work belongs on one node, run {line([name, *definition.units])}",
            )
    wanted = {*definition.units, *(it for state in moving.values() for it in _related(state, _NEEDS))}
    idle = [(name, state, definition.text) for name, state in moving.items() if name not in wanted]
    for name, state, member in (*_reached(moving, _NEEDED_BY), *idle):
        is_job = state["Type"] == "oneshot" and state["RemainAfterExit"] != "yes"
        if is_job and name not in moving:
            yield (
                f"{name} needs {member}, but also runs on a standby",
                f"give it BindsTo= and After= on {member}",
            )
        elif not is_job and name.endswith((".service", ".mount")):
            yield (
                f"{name} needs {member} and stops with it, but does not start on the next holder",
                f"to move it too, run {line([*definition.units, name])}",
            )
    for state in states.values():
        if (container := Container.of(state)) and (revival := container.revival(state)):
            yield revival


def _related(state: State, relations: Sequence[str]) -> list[str]:
    return [name for relation in relations for name in systemd.names_in(state[relation])]


def _reached(members: Mapping[str, State], relations: Sequence[str]) -> Iterator[tuple[str, State, str]]:
    """Each service and mount that these relations lead to, with its state and the member at the other end.

    Behind a target or a supervisor lies the whole system, so the search ends there.
    """
    seen, pending = set(members), list(members.items())
    for member, state in pending:
        related = (it for it in _related(state, relations) if it.endswith((".service", ".mount")))
        new = sorted({it for it in related if not it.startswith("polity-service@")} - seen)
        seen.update(new)
        for name, found in zip(new, systemd.show(new, _PROPERTIES), strict=True):
            if found["LoadState"] == "loaded" and not is_of_the_system(found["Where"]):
                pending.append((member, found))
                yield name, found, member
