"""Finds the dependencies and dependents of a managed service that would not move with it."""

import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.dropins.ordering import Ordering
from polity_cli.services.units.managed_service import services_with
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.engines import DOCKER
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.mounts import Mount, is_system_mount_point
from polity_cli.services.units.resources.parts import parts_of
from polity_cli.services.units.resources.states import is_task
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import LoadState, ServiceType, State

_NEEDS = ("Requires", "BindsTo", "Requisite", "Wants")
_REQUIRES = ("Requires", "BindsTo")
_NEEDED_BY = ("RequiredBy", "RequisiteOf", "BoundBy")
_REORDER_HINT = (
    "first correct its After= and Before= settings, which conflict with the order of the listed units"
)
_CLUSTER_FILE_SYSTEMS = ("gfs2", "ocfs2")
"""Several nodes can mount one disk with these."""
_PROPERTIES = (
    *("Type", "RemainAfterExit", "Where", "LoadState", "DefaultDependencies", "ExecStop", "ExecStopPost"),
    *("FragmentPath", "What"),
    *_NEEDS,
    *_NEEDED_BY,
)


class Advice(NamedTuple):
    problem: str
    hint: str


class _RelatedUnit(NamedTuple):
    """A unit that is related to `resource`, directly or through other units."""

    name: str
    state: State
    resource: str


def advice_on_unmanaged_neighbours(
    definition: Definition, states: Mapping[str, State], options: Sequence[str]
) -> Iterator[Advice]:
    """Yield advice on each unit and container that does not move with the role. Raises Unfit.

    `states` describes the service's units. The supervisor's `options` are included in the suggested commands.
    """
    parts = [*parts_of(state) for state in states.values()]
    moving = _moving_units(states)
    yield from _advice_on_dependencies(definition, moving, options)
    yield from _advice_on_dependents(definition, moving, parts, options)
    for unit, state in states.items():
        for problem in kind_of(unit, state).auto_start_problems(definition, state):
            yield Advice(problem.text, problem.hint)


def _moving_units(states: Mapping[str, State]) -> dict[str, State]:
    parts = [*parts_of(state) for state in states.values()]
    return systemd.closure({*states, *parts}, ["BoundBy"], _PROPERTIES)


def unlisted_disks(definition: Definition, states: Mapping[str, State]) -> Iterator[tuple[str, str]]:
    """Yield each mount that two nodes would damage and that does not move, with the unit that needs it.

    A oneshot service that unmounts something when it stops counts as a mount. Raises Unfit.
    """
    for name, state, resource in _reachable_units(_moving_units(states), _NEEDS):
        if not definition.is_local(name) and _is_unmanaged_disk(name, state, definition):
            yield name, resource


def _is_unmanaged_disk(name: str, state: State, definition: Definition) -> bool:
    if not is_mount(name):
        unmounts = re.search(r"\bumount\b", state["ExecStop"] + state["ExecStopPost"])
        return bool(unmounts) and _leaves_state(name, state) and not _other_role_of(name, definition)
    if state["Type"] in _CLUSTER_FILE_SYSTEMS or _other_role_of(name, definition):
        return False
    try:
        return Mount.of(name).has_disk or bool(disks.pools_below(name))
    except Unfit:  # it was mounted by hand, and has no files
        return state["What"].startswith("/dev/")


def mounts_of_other_roles(
    definition: Definition, states: Mapping[str, State]
) -> Iterator[tuple[str, str, str]]:
    """Yield each unit that itself needs a mount of another role, with that mount and role.

    systemd skips the mount on a standby of that role, and starts the unit all the same.
    """
    for unit, state in states.items():
        for name in filter(is_mount, _related(state, ["Requires", "Wants"])):
            if not definition.is_local(name) and (role := _other_role_of(name, definition)):
                yield unit, name, role


class GuardedRequirement(NamedTuple):
    """A `resource` that requires a `unit` that a removal has guarded.

    systemd counts the skipped unit as started, and so would start the resource without it.
    """

    resource: str
    unit: str

    @property
    def problem(self) -> ServiceProblem:
        return ServiceProblem(
            Effect.UNFIT,
            f"{self.resource} requires {self.unit}, which cannot start because it was removed from a service",
            f"list {self.unit} in `polity service add`, or free it with `polity service remove "
            f"{shell_word(self.unit)}`",
        )


def guarded_requirements(states: Mapping[str, State], guarded: Collection[str]) -> list[GuardedRequirement]:
    """Return the `guarded` units that the service requires, directly or not. Raises Unfit.

    A mount that is only wanted counts too, because its data would go into the empty mount point.
    """
    if not guarded:
        return []
    moving = {name: state for name, state in _moving_units(states).items() if name not in guarded}
    starting = [_RelatedUnit(name, state, name) for name, state in moving.items()]
    found: dict[str, GuardedRequirement] = {}
    for _, state, resource in (*starting, *_reachable_units(moving, _REQUIRES)):
        for unit in (*_related(state, _REQUIRES), *filter(is_mount, _related(state, ["Wants"]))):
            if unit in guarded:
                found.setdefault(unit, GuardedRequirement(resource, unit))
    return list(found.values())


def _other_role_of(unit: str, definition: Definition) -> str:
    """Return the role of another service on this node that has the unit, or ""."""
    others = set(services_with(unit)) - set(services_with(*definition.units))
    return others.pop().definition().role if others else ""


def how_to_list_mount(name: str, definition: Definition, options: Sequence[str]) -> str:
    """Return the advice for adding a mount that a resource needs to the service. Raises Unfit."""
    units = _units_with(name, definition, is_needed=True)
    return f"run {_add_command(units, _with_fence(definition, options))}" if units else _REORDER_HINT


def _advice_on_dependencies(
    definition: Definition, moving: Mapping[str, State], options: Sequence[str]
) -> Iterator[Advice]:
    for name, state, resource in _reachable_units(moving, _NEEDS):
        if definition.is_local(name) or _other_role_of(name, definition):
            continue
        if _is_unmanaged_disk(name, state, definition):  # `dangers.py` reports it
            continue
        if is_mount(name):
            yield Advice(
                f"{resource} needs {name}, which stays mounted when the role moves",
                f"if only one node may mount it, {how_to_list_mount(name, definition, options)}",
            )
        elif _leaves_state(name, state) and (units := _units_with(name, definition, is_needed=True)):
            yield Advice(
                f"{resource} needs {name}, which stays active when the role moves",
                f"if it should be active on only one node, run {_add_command(units, options)}",
            )


def _leaves_state(name: str, state: State) -> bool:
    """Return whether a oneshot service sets up lasting state.

    Machine-wide setup, such as loading a kernel module, does not count.
    """
    if state["Type"] != ServiceType.ONESHOT or is_task(state) or name.startswith("systemd-"):
        return False
    return state["DefaultDependencies"] != "no" or bool(state["ExecStop"] or state["ExecStopPost"])


def _advice_on_dependents(
    definition: Definition, moving: Mapping[str, State], parts: Sequence[str], options: Sequence[str]
) -> Iterator[Advice]:
    started = {*definition.units, *parts}
    for state in moving.values():
        started.update(_related(state, _NEEDS))
    only_bound = [_RelatedUnit(name, moving[name], definition.text) for name in moving if name not in started]
    for name, state, resource in (*_reachable_units(moving, _NEEDED_BY), *only_bound):
        if DOCKER in definition.units and is_mount(name) and not state["FragmentPath"]:
            continue  # Docker mounts the files of each container by itself
        if is_task(state) and name not in moving:
            yield Advice(
                f"{name} needs {resource}, but also runs on a standby",
                _hint_for_job(name, resource, definition),
            )
        elif not is_task(state) and name.endswith((".service", ".mount")):
            units = _units_with(name, definition, is_needed=False)
            remedy = f"run {_add_command(units, options)}" if units else _REORDER_HINT
            yield Advice(
                f"{name} needs {resource} and stops with it, but will not start on the new node after a "
                "failover",
                f"to move it too, {remedy}",
            )


def _hint_for_job(job: str, resource: str, definition: Definition) -> str:
    ordering = Ordering(inspection.look([*definition.units, resource, job]))
    if ordering.can_follow(job, resource, definition):
        return f"add BindsTo={resource} and After={resource} to it"
    return f"it starts before {resource}, so run its command in ExecStartPre= of that unit instead"


def _units_with(name: str, definition: Definition, *, is_needed: bool) -> Sequence[str]:
    """Return the units with `name` inserted in an order that `add` accepts, or () if there is none.

    A unit that a resource needs is placed as early as possible, and any other as late as possible.
    """
    units = definition.units
    ordering = Ordering(inspection.look([*units, name]))
    orders = [(*units[:position], name, *units[position:]) for position in range(len(units) + 1)]
    for order in orders if is_needed else reversed(orders):
        if ordering.refusal(definition._replace(units=order)) is None:
            return order
    return ()


def _with_fence(definition: Definition, options: Sequence[str]) -> Sequence[str]:
    if definition.is_fenced:
        return options
    others = [option for option in options if not option.startswith("--fence=")]
    return [*others, "--fence=manual"]


def _add_command(units: Sequence[str], options: Sequence[str]) -> str:
    shown = [option for option in options if option != "--max=1"]
    return f"`{shlex.join(['polity', 'service', 'add', *units, *shown])}`"


def _related(state: State, relations: Sequence[str]) -> list[str]:
    return [*systemd.names_in(state[relation]) for relation in relations]


def _reachable_units(resources: Mapping[str, State], relations: Sequence[str]) -> Iterator[_RelatedUnit]:
    """Yield each service and mount that is transitively reachable through these relations."""
    seen = set(resources)
    pending = list(resources.items())
    while pending:
        resource, state = pending.pop(0)
        new = sorted({name for name in _related(state, relations) if _should_traverse(name)} - seen)
        seen.update(new)
        for name, other in zip(new, systemd.show(new, _PROPERTIES), strict=True):
            if other["LoadState"] == LoadState.LOADED and not is_system_mount_point(other["Where"]):
                pending.append((resource, other))
                yield _RelatedUnit(name, other, resource)


def _should_traverse(unit: str) -> bool:
    """Return whether to follow a unit's relations. Targets and supervisors would lead to the whole system."""
    return unit.endswith((".service", ".mount")) and not unit.startswith("polity-service@")
