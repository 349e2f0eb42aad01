"""What `polity service remove` does with its options, and what it says afterwards."""

from collections.abc import Iterator

from polity_cli.cli import service_add
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.options import Location
from polity_cli.cli.retirement import retire
from polity_cli.consensus.shell import shell_word
from polity_cli.jobs.definition import options_in
from polity_cli.units import inspection, install, layout
from polity_cli.units.definition import Definition, Fence


def carry_out(invocation: Invocation, name: str, *, keeps_running: bool, dry_run: bool) -> Answer:
    """Untie the members, or show what that would do. Raises PolityError."""
    tie, name = install.find_tie(name, as_root=not dry_run)
    definition = tie.definition()
    options = options_in(tie.options())
    changes = layout.plan(tie, {})
    data = {**service_add.facts_of(definition), "files": changes.paths, "retired": False}
    if not changes.paths:
        return Answer({"outcome": "not_tied", **data}, f"{name} has no role here")
    if keeps_running:
        install.check_can_let_go(tie)
        invocation.settings = Location(*map(options.get, Location._fields)).settings()
        install.check_last_node(invocation.connect(), definition.role, invocation.deadline)
        invocation.close()
    if dry_run:
        state = "running" if keeps_running else "stopped"
        return service_add.preview(data, changes, [f"would leave {definition.text} {state}"])
    with layout.changing():
        install.remove(tie, layout.plan(tie, {}), keeps_running=keeps_running)
    sentences = list(_after_letting_go(definition) if keeps_running else _after_stop(definition))
    if options:  # otherwise only drop-ins were left, and the role is a guess
        data["retired"], sentence = retire(invocation, definition.role, options)
        sentences.append(sentence)
    return Answer({"outcome": "removed", **data}, " ".join(sentences))


def _after_letting_go(definition: Definition) -> Iterator[str]:
    yield f"{definition.text} keeps running, and has no role any more."
    states = inspection.find(definition.units)
    disabled = [unit for unit, state in states.items() if state["UnitFileState"] != "enabled"]
    if lost := [*definition.addresses, *disabled]:
        yield f"After the next boot, polity will not bring back {', '.join(lost)}."


def _after_stop(definition: Definition) -> Iterator[str]:
    yield f"{definition.text} is stopped, and has no role on this node any more."
    for unit, state in inspection.find(definition.units).items():
        if state["UnitFileState"] == "enabled":
            yield f"{unit} is enabled, so the next boot starts it, even if another node runs it."
            yield f"To prevent that: `systemctl disable {shell_word(unit)}`."
    if definition.fence == Fence.MANUAL:
        unblock = f"polity service unblock {shell_word(definition.role)}"
        yield f"If this node had no quorum just now, the role may wait for it: see `{unblock}`."
    for unit in definition.mounts:
        yield f"Any unit that needs {unit} now mounts it, even if another node has the disk."
        yield "To prevent that, remove the mount from /etc/fstab, or delete its unit."
