"""Finds the units that can start a service while it is stopped for a restore or a cold backup.

systemd does not record who asked for a start, so polity cannot tell such a start from an operator's.
"""

from collections.abc import Iterator, Mapping

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import parts
from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import State, is_down

PROPERTIES = ("WantedBy", "RequiredBy", "UpheldBy", "TriggeredBy")
_BOOT_TARGETS = ("multi-user.target", "graphical.target", "default.target")
"""The supervisor cancels the starts that a boot has queued."""


def direct_starters(definition: Definition, states: Mapping[str, State]) -> tuple[str, ...]:
    """Return the units that pull in or trigger a service, given the states of all units that move with it."""
    starters = {*_starters_of(states[unit]) for unit in definition.servers}
    stopped = {name for name, state in states.items() if is_down(state)}
    return tuple(sorted(starters - stopped - set(definition.units)))


def warnings(definition: Definition) -> Iterator[str]:
    """Yield a warning for each service that unrelated units can start. Raises Unfit."""
    for unit in definition.servers:
        if starters := _outside_starters(unit, definition):
            yield (
                f"{', '.join(starters)} can start {unit} while it is stopped for a restore or a cold backup. "
                f"For such work, block all starts with `polity pin --no-start {shell_word(definition.role)}`"
            )


def _starters_of(state: State) -> set[str]:
    return set(related(state, *PROPERTIES)).difference(_BOOT_TARGETS)


def _outside_starters(unit: str, definition: Definition) -> list[str]:
    """Return the units outside the group that can start `unit`.

    The search continues through targets and grouping units, such as postgresql.service, which never start by
    themselves.
    """
    starters = []
    seen = set(definition.units)
    pending = [unit]
    while pending:
        name = pending.pop()
        (state,) = systemd.show([name], (*PROPERTIES, *parts.PROPERTIES))
        is_group = name.endswith(".target") or (parts.is_umbrella(state) and state["ConsistsOf"])
        if name != unit and not is_group:
            starters.append(name)
            continue
        if name == unit:  # these move with the service
            seen.update(related(state, "BoundBy"), parts.parts_of(state))
        pending += [other for other in _starters_of(state) - seen if not other.endswith(".socket")]
        seen.update(pending)
    return sorted(starters)
