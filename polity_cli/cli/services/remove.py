"""Implements `polity service remove`, which stops managing a service on this node."""

import os
from collections.abc import Iterator
from contextlib import nullcontext

import click

from polity_cli.cli.common.adding import dry_run_option, preview
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option
from polity_cli.cli.common.retirement import retire
from polity_cli.cli.services import add as service_add
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import BadInput, Unfit
from polity_cli.jobs.definitions.definition import options_in
from polity_cli.jobs.removal import check_no_job_runs_with
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout
from polity_cli.services.units.resources import starters
from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.services.units.setup import disk_fence, removed_standby, uninstall
from polity_cli.services.units.setup.removed_standby import ask_other_nodes
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import UnitFileState, is_down
from polity_cli.system.unit_files import FileChanges

_NO_CHANGES: dict[str, object] = {"files": [], "retired": False, "guarded": False}


@click.command(
    cls=Command,
    short_help="Stop a service on this node, and stop managing it.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "the service is pinned, or one of its jobs is running on this node",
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
@click.option(
    "--force",
    is_flag=True,
    help="Free the units even if another node has the service, or cannot be asked. They can then run twice.",
)
@dry_run_option
@json_option
def remove(unit: str, keep_running: bool, force: bool, dry_run: bool, as_json: bool) -> int:
    """Undo `polity service add` on this node: stop the service, release its role, and delete polity's files.

    UNIT is the role name or any resource of the service; the whole group is removed. Its units cannot start
    on this node until the other nodes have confirmed that none has the service, which needs a quorum. Repeat
    the command to free them then. The command refuses while a --with job of the service is running here.

    If all other nodes confirm that they do not have the service, its role is also retired, as with `polity
    forget`.
    """
    with open_invocation("service remove", Options(as_json=as_json)) as invocation:
        invocation.interruption.abort_on_signal()
        if force and keep_running:
            raise BadInput(
                "--force and --keep-running cannot be used together",
                hint="remove the service with --force, and then start its units with systemctl",
            )
        uninstall.find(unit, as_root=not dry_run)  # its errors are clearer than the lock's
        with nullcontext() if dry_run else layout.changing():
            answer = _remove_service(
                invocation, unit, keeps_running=keep_running, force=force, dry_run=dry_run
            )
        return invocation.report(answer)


def _remove_service(
    invocation: Invocation, name: str, *, keeps_running: bool, force: bool, dry_run: bool
) -> Answer:
    """Remove the service, or show what that would do. Raises PolityError."""
    target, unit = uninstall.find(name, as_root=not dry_run)
    if target is None and (removed := uninstall.find_guarded(name, unit)):
        return _repeat_removal(removed, force=force, dry_run=dry_run)
    if target is None:
        unmanaged = {"outcome": "not_tied", "unit": unit, "members": [unit], **_NO_CHANGES}
        return Answer(unmanaged, f"{unit} is not managed by polity on this node")
    definition = target.definition
    options = options_in(target.supervisor_command.options)
    changes = uninstall.plan(target, keeps_running=keeps_running or force)
    data = {**service_add.facts_of(definition), **_NO_CHANGES, "files": changes.paths}
    state_of(target.service).check_unpinned()
    check_no_job_runs_with(target.service, definition.role)
    if keeps_running:
        uninstall.check_can_unmanage(target)
        invocation.settings = Location(*map(options.get, Location._fields)).settings()
        invocation.restart_clock()
        uninstall.check_last_node(invocation.connect(), definition.role, invocation.deadline)
        invocation.close()
    if dry_run:
        state = "running" if keeps_running else "stopped"
        effects = [f"would leave {definition.text} {state}"]
        if changes.written:
            effects.append("would delete these drop-ins too, unless another node may have the service")
        return preview(data, changes, effects)
    uninstall.remove(target, keeps_running=keeps_running)
    sentences = list(_describe_kept_running(definition)) if keeps_running else [_describe_stop(definition)]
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
    if keeps_running:
        removed_standby.free(definition.role)  # an earlier definition may have had other units
    elif removed_standby.paths_of(definition.role):
        why_guarded = "" if force else ask_other_nodes(target.complete_command)
        data["guarded"] = bool(why_guarded)
        sentences += _free_or_keep_guarded(definition, why_guarded, is_forced=force)
    uninstall.delete_tombstone(target.service)
    if keeps_running:
        _check_still_running(definition)
    # The retirement and the guards may be prevented by the same nodes.
    return Answer({"outcome": "removed", **data}, " ".join(dict.fromkeys(sentences)))


def _repeat_removal(target: uninstall.Target, *, force: bool, dry_run: bool) -> Answer:
    """Free the units that an earlier removal has left guarded, unless another node has them. Raises Unfit."""
    definition = target.definition
    why_guarded = "" if force else ask_other_nodes(target.supervisor_command, is_repeated=True)
    changes = FileChanges({}, [] if why_guarded else removed_standby.paths_of(definition.role))
    data = service_add.facts_of(definition) | _NO_CHANGES
    data |= {"files": changes.paths, "guarded": bool(why_guarded)}
    if dry_run and changes.paths:
        return preview(data, changes, [])
    sentences = [f"{removed_standby.name_of(definition)} was already removed from this node."]
    if changes.paths:
        sentences.append("Its units can start again.")
    sentences += _free_or_keep_guarded(definition, why_guarded, is_forced=force)
    return Answer({"outcome": "removed" if changes.paths else "not_tied", **data}, " ".join(sentences))


def _free_or_keep_guarded(definition: Definition, why_guarded: str, *, is_forced: bool) -> list[str]:
    """Free the units unless other nodes prevent that. Return sentences for the user. Raises Unfit."""
    if why_guarded:
        repeat = f"polity service remove {shell_word(removed_standby.name_of(definition))}"
        return [
            f"{why_guarded}.",
            f"{', '.join(definition.units)} therefore cannot start on this node, even at boot.",
            f"Once no node has the service, run `{repeat}` here again to allow that.",
            "To allow it now, add --force.",
        ]
    removed_standby.free(definition.role)
    return list(_describe_starts(definition, may_run_elsewhere=is_forced))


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


def _describe_stop(definition: Definition) -> str:
    verbs = "is stopped, and is" if len(definition.resources) == 1 else "are stopped, and are"
    return f"{definition.text} {verbs} no longer managed by polity on this node."


def _describe_starts(definition: Definition, *, may_run_elsewhere: bool) -> Iterator[str]:
    """Yield what can start the freed units, and how to prevent it."""
    properties = "UnitFileState", *starters.PROPERTIES
    for unit, state in zip(definition.services, systemd.show(definition.services, properties), strict=True):
        others = [name for name in related(state, *starters.PROPERTIES) if not name.endswith(".target")]
        if others := [name for name in others if name not in definition.units and may_run_elsewhere]:
            yield f"{', '.join(others)} can start {unit}, even if it is disabled."
            yield f"To prevent that, {_how_to_mask(unit)}."
        elif state["UnitFileState"] == UnitFileState.ENABLED:
            yield f"{unit} is enabled, so the next boot starts it."
            yield f"To prevent that, run `systemctl disable {shell_word(unit)}`."
    for unit in definition.mounts:
        yield f"Any unit that needs {unit} now mounts it, even if another node has the disk."
        yield f"To prevent that, remove {unit} from /etc/fstab, or delete its unit."


def _how_to_mask(unit: str) -> str:
    path = f"{systemd.FOLDER}/{unit}"
    if os.path.isfile(path):  # `systemctl mask` refuses to replace the file
        return f"move {path} away, and run `systemctl daemon-reload`"
    return f"run `systemctl mask {shell_word(unit)}`"
