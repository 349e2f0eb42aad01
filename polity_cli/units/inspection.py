"""Decides whether a unit can be tied to a role, and whether its tie is intact."""

import os
import re
from collections.abc import Iterator

from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, Unfit
from polity_cli.system import systemd
from polity_cli.units import cgroup
from polity_cli.units.group import State, has_lost_its_daemon, sockets_of
from polity_cli.units.tie import DROP_IN, Tie, drop_in_of

_PROPERTIES = (
    *("LoadState", "ActiveState", "UnitFileState", "Transient", "Type", "RemainAfterExit", "ExecStart"),
    *(
        "RefuseManualStart",
        "RefuseManualStop",
        "DropInPaths",
        "TriggeredBy",
        "BoundBy",
        "ConsistsOf",
        "Before",
    ),
    *("SubState", "ControlGroup", "OnFailure"),
)
_BEFORE_POLITY = ("serf.service", "polity.service", "basic.target")


def check_systemd(*, as_root: bool) -> None:
    """Raise Unfit unless this process can tie units."""
    if not systemd.is_running() or cgroup.mount() is None:
        raise Unfit(
            "systemd does not run this machine's services",
            hint="have your service manager start `polity run ROLE --wait --lease 10 -- COMMAND`",
        )
    if as_root and os.geteuid():
        raise Unfit("only root can change systemd's units", hint="run it with sudo")


def find(name: str) -> tuple[Tie, State]:
    """The unit that this name or alias means, even if it does not exist. Raises BadInput, Unfit."""
    (state,) = systemd.show([Tie.of(name).unit], _PROPERTIES)
    return Tie.of(state["Id"]), state


def check_unit(tie: Tie, state: State) -> None:
    """Raise BadInput unless a tie would keep this unit on one node."""
    unit, word = tie.unit, shell_word(tie.unit)
    if state["LoadState"] == "not-found" or state["Transient"] == "yes":
        raise BadInput(f"there is no unit file {unit}", hint="`systemctl list-unit-files` has the names")
    if state["LoadState"] == "masked":
        raise BadInput(
            f"{unit} is masked", hint=f"run `systemctl unmask {word}`, and then this command again"
        )
    if state["LoadState"] != "loaded":
        raise BadInput(f"systemd cannot load {unit}", hint=f"`systemctl status {word}` says why")
    if re.search(r"\bpolity(_cli)? (run|service) ", state["ExecStart"]):
        raise BadInput(
            f"{unit} runs under a role already",
            hint=f"`systemctl cat {word}` shows where. Remove a role.conf, run `systemctl daemon-reload`, "
            "and then this command again",
        )
    if unit in _closure(_BEFORE_POLITY, "After"):
        raise BadInput(
            f"polity itself starts only after {unit}", hint="name a unit that polity does not need"
        )
    if state["Type"] == "oneshot" and state["RemainAfterExit"] != "yes":
        raise BadInput(f"{unit} is a job, which ends by itself", hint="run jobs by `polity run --slot`")
    if has_lost_its_daemon(state):
        raise BadInput(
            f"{unit} is active without a process, which polity would take for a failure",
            hint="restart it if its daemon has died, or give it Type=oneshot if it has none",
        )
    if "yes" in (state["RefuseManualStart"], state["RefuseManualStop"]):
        raise BadInput(f"{unit} refuses to be started or stopped", hint="name the unit that starts it")
    for problem, hint in leaks(tie, state):
        raise BadInput(problem, hint=hint)


def caveats(tie: Tie, state: State) -> Iterator[str]:
    """What a tie cannot do for this unit."""
    if state["Type"] == "oneshot":
        yield (
            f"only its ExecStop= ends the work of {tie.unit}. If that fails, or needs over half of --lease, "
            "the work may go on beside the next holder's"
        )
    if state["OnFailure"]:
        yield f"OnFailure= of {tie.unit} may not run any more, because polity handles its failures"


def without_drop_in(tie: Tie, state: State) -> list[str]:
    """The unit and those of its sockets that lack their drop-in, as after `systemctl revert`."""
    return [name for name in (tie.unit, *sockets_of(state)) if not os.path.exists(drop_in_of(name))]


def leaks(tie: Tie, state: State) -> Iterator[tuple[str, str]]:
    """The ways in which work could run outside of the role in spite of a tie, each with a hint."""
    unit = tie.unit
    for path in systemd.names_in(state["DropInPaths"]):
        if os.path.basename(path) > DROP_IN:
            yield f"{path} could override polity's drop-in", f"give it a name that sorts before {DROP_IN}"
    bound, later = (set(systemd.names_in(state[name])) for name in ("BoundBy", "Before"))
    for other in sorted({*bound, *systemd.names_in(state["ConsistsOf"])} - (bound & later)):
        if not other.endswith(".socket"):
            yield (
                f"{other} belongs to {unit}, but could start without it",
                f"if {other} does the work, name that. Otherwise give it BindsTo={unit} and After={unit}",
            )


def _closure(names: tuple[str, ...], relation: str) -> set[str]:
    """These units, and all that a chain of this property leads to."""
    found, new = set[str](), set(names)
    while new:
        found |= new
        states = systemd.show(sorted(new), [relation])
        new = {name for state in states for name in systemd.names_in(state[relation])} - found
    return found
