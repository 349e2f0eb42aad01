"""Implements `polity service remove`, which stops managing a service on this node."""

from collections.abc import Iterator
from contextlib import nullcontext

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option
from polity_cli.cli.common.retirement import retire
from polity_cli.cli.services import add as service_add
from polity_cli.cli.services.options import dry_run_option
from polity_cli.core.consensus.shell import shell_word
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import Unfit
from polity_cli.services.jobs.definition import options_in
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.setup import disk_fence, uninstall
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system.systemd import UnitFileState, is_down


@click.command(
    cls=Command,
    short_help="Stop a service on this node, and stop managing it.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "the service is pinned",
        8: "you are not root, systemd is not running, or a resource cannot be stopped or kept running",
    },
    example="polity service remove nginx",
)
@click.argument("unit")
@click.option(
    "--keep-running",
    is_flag=True,
    help="Leave the units running as ordinary systemd units. Allowed only on the last node that has the "
    "service.",
)
@dry_run_option
@json_option
def remove(unit: str, keep_running: bool, dry_run: bool, as_json: bool) -> int:
    """Undo `polity service add` on this node: stop the service, release its role, and delete polity's files.

    UNIT is the role name or any resource of the service; the whole group is removed, and stays stopped.
    However, enabled units start at the next boot, and any unit can mount the disks, even if another node runs
    the service.

    If all other nodes confirm that they do not have the service, its role is also retired, as with `polity
    forget`.
    """
    with open_invocation("service remove", Options(as_json=as_json)) as invocation:
        invocation.interruption.abort_on_signal()
        uninstall.find(unit, as_root=not dry_run)  # its errors are clearer than the lock's
        with nullcontext() if dry_run else layout.changing():
            answer = _remove_service(invocation, unit, keeps_running=keep_running, dry_run=dry_run)
        return invocation.report(answer)


def _remove_service(invocation: Invocation, name: str, *, keeps_running: bool, dry_run: bool) -> Answer:
    """Remove the service, or show what that would do. Raises PolityError."""
    target, name = uninstall.find(name, as_root=not dry_run)
    if target is None:
        unmanaged = {"outcome": "not_tied", "unit": name, "members": [name], "files": [], "retired": False}
        return Answer(unmanaged, f"{name} is not managed by polity on this node")
    definition = target.definition
    options = options_in(target.supervisor_command.options)
    changes = layout.plan(target.service, {})
    data = {**service_add.facts_of(definition), "files": changes.paths, "retired": False}
    state_of(target.service).check_unpinned()
    if keeps_running:
        uninstall.check_can_unmanage(target)
        invocation.settings = Location(*map(options.get, Location._fields)).settings()
        invocation.restart_clock()
        uninstall.check_last_node(invocation.connect(), definition.role, invocation.deadline)
        invocation.close()
    if dry_run:
        state = "running" if keeps_running else "stopped"
        return service_add.preview(data, changes, [f"would leave {definition.text} {state}"])
    uninstall.remove(target, keeps_running=keeps_running)
    sentences = list(_describe_kept_running(definition) if keeps_running else _describe_stopped(definition))
    if options:  # otherwise only drop-ins were left, and the role is a guess
        if not uninstall.free_locks(target):
            unblock = f"polity service unblock {shell_word(definition.role)}"
            sentences.insert(
                1,
                "The cluster may not have recorded this. If the service stays blocked on the other nodes, "
                f"run `{unblock}`.",
            )
        data["retired"], sentence = retire(invocation, definition.role, options)
        sentences.append(sentence)
        if message := disk_fence.leave(
            target.supervisor_command, definition, had_fence=definition.fence == Fence.DISK
        ):
            sentences.append(message)
    uninstall.delete_tombstone(target.service)
    if keeps_running:
        _check_still_running(definition)
    return Answer({"outcome": "removed", **data}, " ".join(sentences))


def _check_still_running(definition: Definition) -> None:
    """Raise Unfit if a unit is down, for example because the group had not finished starting."""
    if down := [unit for unit, state in inspection.look(definition.units).items() if is_down(state)]:
        raise Unfit(
            f"polity no longer manages {definition.role}, but some units are not running: {', '.join(down)}",
            hint=f"run `systemctl start {shell_word(*down)}`",
        )


def _describe_kept_running(definition: Definition) -> Iterator[str]:
    verbs = "keeps running, and is" if len(definition.resources) == 1 else "keep running, and are"
    yield f"{definition.text} {verbs} no longer managed by polity."
    states = inspection.find(definition.units)
    disabled = [unit for unit, state in states.items() if state["UnitFileState"] != UnitFileState.ENABLED]
    if lost := [*definition.addresses, *disabled]:
        yield f"After the next boot, polity will not bring up {', '.join(lost)}."


def _describe_stopped(definition: Definition) -> Iterator[str]:
    verbs = "is stopped, and is" if len(definition.resources) == 1 else "are stopped, and are"
    yield f"{definition.text} {verbs} no longer managed by polity on this node."
    for unit, state in inspection.find(definition.units).items():
        if state["UnitFileState"] == UnitFileState.ENABLED:
            yield f"{unit} is enabled, so the next boot starts it, even if another node runs it."
            yield f"To prevent that, run `systemctl disable {shell_word(unit)}`."
    for unit in definition.mounts:
        yield f"Any unit that needs {unit} now mounts it, even if another node has the disk."
        yield "To prevent that, remove the mount from /etc/fstab, or delete its unit."
