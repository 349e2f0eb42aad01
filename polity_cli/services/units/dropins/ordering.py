"""Checks that the order of a service's units is compatible with systemd's own ordering.

systemd breaks an ordering cycle by dropping an arbitrary job, which during a boot may be the one that starts
the network. A managed service adds a single chain: the supervisor's dependencies, the supervisor, and then
the units in the listed order. This creates a cycle only if systemd already orders two elements of the chain
the other way round.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from polity_cli.errors import BadInput
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.services.units.resources.kinds.registry import kind_of
from polity_cli.services.units.resources.parts import parts_of
from polity_cli.system import systemd
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import DROP_IN, read

_BEFORE_SUPERVISOR = ("serf.service", "polity.service", "basic.target")
_AFTER_SUPERVISOR = "multi-user.target"
"""A target waits for the units that it wants."""


class Ordering:
    """Checks definitions against systemd's ordering of the units in `states`. Each method may raise Unfit."""

    def __init__(self, states: Mapping[str, State]) -> None:
        self._states = states
        self._after: defaultdict[str, set[str]] = defaultdict(set)
        for name, state in systemd.closure(
            {*states, *self._supervisor_dependencies(states)}, ["After"]
        ).items():
            self._after[name].update(related(state, "After"))
        # systemd unloads an unused unit, whose Before= then shows in no other unit's After=.
        for name, state in systemd.closure(states, ["Before"]).items():
            for later in related(state, "Before"):
                self._after[later].add(name)

    def refusal(self, definition: Definition) -> BadInput | None:
        """Return an error if the units cannot start in the order of this definition."""
        return next(self._refusals(definition), None)

    def can_follow(self, other: str, resource: str, definition: Definition) -> bool:
        """Return whether `other` can get After= on a resource, or on its follower, without a cycle."""
        units = definition.units
        earlier = units[: units.index(resource)] if resource in units else units
        return other not in self._started_before(
            [*self._supervisor_dependencies(units), *earlier, resource], units
        )

    def _refusals(self, definition: Definition) -> Iterator[BadInput]:
        yield from self._conflicts_with_supervisor(definition)
        units = definition.units
        for position, unit in enumerate(units):
            started_before = self._started_before([unit], units)
            for later in units[position + 1 :]:
                if later in started_before:
                    yield self._wrong_order_error(f"systemd starts {unit} after {later}", unit, later)
                elif later in related(self._states[unit], "BindsTo"):
                    yield self._wrong_order_error(f"{unit} cannot run before {later} does", unit, later)

    def _wrong_order_error(self, problem: str, unit: str, later: str) -> BadInput:
        for part, whole in ((unit, later), (later, unit)):
            if part in parts_of(self._states[whole]):
                return BadInput(problem, hint=f"leave out {part}, which moves with {whole} anyway")
        hint = f"list {later} first"
        if is_mount(unit) or is_mount(later):
            hint += ". To reorder a mount that polity already manages, run `polity service remove` first"
        return BadInput(problem, hint=hint)

    def _conflicts_with_supervisor(self, definition: Definition) -> Iterator[BadInput]:
        units = definition.units
        needs = self._supervisor_dependencies(units)
        needed = {*needs, *self._started_before(needs, units)}
        for unit in definition.services:
            for name in (unit, *parts_of(self._states[unit])):
                if name in needed and name.endswith(".service"):  # each path unit comes before basic.target
                    yield BadInput(
                        f"polity itself starts only after {name}",
                        hint="list only units that polity does not depend on",
                    )
        for unit in definition.before_mounts:  # the supervisor is ordered after these, to stop before them
            if _AFTER_SUPERVISOR in self._started_before([unit], units):
                yield BadInput(
                    f"systemd starts {unit} after {_AFTER_SUPERVISOR}, which is too late for a mount",
                    hint=f"list {unit} after the mounts, or remove that ordering from its unit file",
                )

    def _supervisor_dependencies(self, units: Collection[str]) -> list[str]:
        needs = list(_BEFORE_SUPERVISOR)
        for unit in units:
            state = self._states[unit]
            needs += [name for name in kind_of(unit, state).needed_by_supervisor(state) if name not in units]
        return needs

    def _started_before(self, units: Collection[str], resources: Collection[str]) -> set[str]:
        """Return the units that start before these, ignoring orderings that a new definition replaces."""
        result: set[str] = set()
        pending = list(units)
        while pending:
            later = pending.pop()
            for earlier in self._after[later] - result:
                is_replaced = (
                    later in resources and earlier in resources and _is_ordered_by_polity(earlier, later)
                )
                if not is_replaced:
                    result.add(earlier)
                    pending.append(earlier)
        return result


def _is_ordered_by_polity(earlier: str, later: str) -> bool:
    """Return whether only polity's drop-in orders two services. Mounts have implicit orders too."""
    if is_mount(earlier) or is_mount(later):
        return False
    if f"\nAfter={earlier}\n" not in read(f"{systemd.FOLDER}/{later}.d/{DROP_IN}"):
        return False
    after = _declared(later, "After")
    before = _declared(earlier, "Before")
    if any("%" in name for name in (*after, *before)):  # a specifier may stand for the other unit
        return False
    return after.count(earlier) == 1 and later not in before


def _declared(unit: str, relation: str) -> list[str]:
    values = [value for key, value in systemd.settings(unit, "Unit") if key == relation]
    return " ".join(values).split()
