"""Implements `polity service add`, which adds or changes a managed service on this node."""

import signal
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from typing import Any

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.adding import (
    describe_differences,
    dry_run_option,
    location_to_store,
    preview,
    refuse_unless_dry_run,
    replace_option,
)
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Location,
    Options,
    Seconds,
    above_zero,
    json_option,
    with_location,
)
from polity_cli.cli.services.options import with_service_definition
from polity_cli.cli.services.redefinition import checked_differences
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.settings import environment_warnings
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import NoQuorum, NotFounded, SerfError, Unfit
from polity_cli.roles.run.spec import RunSpec
from polity_cli.services.units import pending_change
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection, layout, neighbours
from polity_cli.services.units.dropins.dangers import Danger, dangers_of
from polity_cli.services.units.dropins.package_upgrades import upgrade_risks
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand, unit_named
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.resources import starters
from polity_cli.services.units.setup import (
    admission,
    agent_holder,
    disk_fence,
    existing_service,
    failed_adoption,
    health_precheck,
    install,
    mirrors,
    new_dangers,
    removed_standby,
    renaming,
    role_conflicts,
    rollback,
    uninstall,
)
from polity_cli.services.units.setup.outcome import AddOutcome, AddResult, AdoptionFailed, OutcomeWatcher
from polity_cli.services.units.setup.plan import ApplyMethod, ServicePlan, plan_for
from polity_cli.services.units.setup.stop_times import stop_times
from polity_cli.services.units.supervisor.adoption import Adoption
from polity_cli.system.clock import Deadline
from polity_cli.system.programs import own_program
from polity_cli.system.shell import shell_word
from polity_cli.system.signals import STOP_SIGNALS
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import FileChanges


@click.command(
    cls=Command,
    short_help="Add a highly available service on this node, or change it.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "the change requires a restart, but the service is pinned",
        8: (
            "you are not root, systemd is not running, the fence is unusable, or the service does not come "
            "up or stay up"
        ),
    },
    example="polity service add nginx --lease 3 --health-cmd 'curl -fsS localhost'",
)
@with_service_definition
@click.option(
    "--drop",
    metavar="UNIT",
    multiple=True,
    help="Confirm that UNIT is no longer part of the service. polity stops it and no longer manages it. "
    "While another node lists it, it cannot start on this one. May be repeated.",
)
@replace_option
@click.option(
    "--timeout",
    type=Seconds(),
    metavar="SECONDS",
    default=DEFAULT_TIMEOUT_S,
    show_default=True,
    callback=above_zero,
    help="How long to wait for the voters, and for the service to come up. A slower start continues.",
)
@dry_run_option
@click.option("-v", "--verbose", is_flag=True, help="Also list the files that were written.")
@json_option
@with_location
def add(
    spec: RunSpec,
    definition: Definition,
    drop: tuple[str, ...],
    replaces: bool,
    timeout: float,
    dry_run: bool,
    verbose: bool,
    as_json: bool,
    location: Location,
) -> int:
    """Run systemd units on one node at a time, with failover. Run the same command on each node.

    Each UNIT is a service or a mount. They start in the order given, and stop in reverse order. If one of
    them fails or is stopped, the whole group fails over; restarting a unit does not cause a failover. The
    next node starts once this node has confirmed that everything has stopped. Include the mount of a shared
    disk:

    \b
      polity service add srv-data.mount postgresql@15-main --fence disk

    polity refuses to start a unit that is active on another node without polity, and to join an existing
    service with other resources or another fence; --dry-run only warns of these. It also refuses a definition
    that could run twice or lose data, such as one that omits a disk, unless the service already has that
    danger on some node.

    polity writes a drop-in for each UNIT, and enables the supervisor polity-service@NAME, which starts the
    units when this node holds their role. On other nodes, starting a UNIT has no effect. A unit's sockets
    move with it, as do units that have both BindsTo= and After= on it.

    Units that are already running keep running, unless the role is paused or in use elsewhere, this node is
    drained, or a unit runs without one listed before it. The command succeeds when the service has been up
    for 5 seconds, or when this node is a standby. It is not an error if the service is still starting after
    --timeout. If the service fails while this command waits, the adopted units are left running unmanaged.

    To change a service, run `add` again with all of its options; to drop one, add --replace. Health checks,
    timeouts, the lease and virtual IPs change without a restart; use --dry-run to see whether a change needs
    one. Change --health-cmd on the active node first, where polity tries it once and refuses the change if it
    fails. If a running service fails after a change to its units, virtual IPs or fence, polity restores the
    previous definition.

    Failures appear in `polity log`, not in `systemctl --failed`. You need --health-cmd to detect a start that
    hangs, or the exit of a process that a Type=oneshot unit started (containers are detected). Never run
    `systemctl freeze` on polity-service@NAME, because that also freezes the command that kills the services.
    """
    with open_invocation("service add", Options(timeout, as_json=as_json, location=location)) as invocation:
        dropped = [unit_named(name) for name in drop]
        answer = _add_service(
            invocation, spec, definition, dropped, replaces=replaces, dry_run=dry_run, verbose=verbose
        )
        return invocation.report(answer)


def _add_service(
    invocation: Invocation,
    spec: RunSpec,
    definition: Definition,
    dropped: Sequence[str],
    *,
    replaces: bool,
    dry_run: bool,
    verbose: bool,
) -> Answer:
    """Add the service, or show what that would do. Raises PolityError."""
    invocation.interruption.abort_on_signal()
    inspection.check_systemd(as_root=not dry_run)
    state_dir = invocation.settings.state_dir
    has_default_role = not definition.role
    with nullcontext() if dry_run else layout.changing():
        service, definition, states = admission.admit(definition, spec.seats, dropped, state_dir)
        spec = spec._replace(role=definition.role)
        command = SupervisorCommand.for_add(
            own_program(), spec, definition, location_to_store(invocation.options.location)
        )
        differences = checked_differences(service, command, replaces=replaces)
        is_new_default_role = has_default_role and not service.command()
        dangers = list(dangers_of(definition, states, command.options))
        _warn(definition, states, command.options)
        for warning in environment_warnings(invocation.settings, "the service"):
            _say_warning(warning)
        session = _checked_session(
            invocation,
            service,
            command,
            dangers,
            is_new_default_role=is_new_default_role,
            is_optional=dry_run,
        )
        if not dry_run:
            uninstall.settle(service, definition)
            states = inspection.look(definition.units)
        plan = plan_for(
            service, command.command, states, lambda: Adoption(spec).obstacle(session) if session else ""
        )
        if session is not None and not dry_run and health_precheck.is_due(service, command, plan):
            for warning in health_precheck.run(session, service, spec, definition, plan):
                _say_warning(warning)
        if session is not None and not dry_run and plan.way is ApplyMethod.ADOPT:
            agent_holder.check_not_held_by_agent(session, spec.role, Deadline(invocation.options.timeout))
        if session is not None and not dry_run:  # an adoption may have begun during the checks
            _await_other_adoptions(session, service, definition, invocation.options.timeout)
        changes = layout.plan(service, layout.wanted_files(service, command.command))
        changes, why_guarded = removed_standby.plan_drop(session, service, command, dropped, changes)
        lacking = removed_standby.check_requirements(states, changes, dropped, why_guarded, holds=plan.holds)
        if plan.way is ApplyMethod.KEEP and changes.deleted and not plan.holds:
            plan = plan._replace(way=ApplyMethod.RELOAD)  # its next inspection would come after our result
        invocation.close()
        data = {
            **facts_of(definition),
            "role": spec.role,
            "files": changes.paths,
            "has_changes": bool(changes.paths) or plan.way is not ApplyMethod.KEEP,
            "interrupts": plan.interrupts,
            "adopts": plan.way is ApplyMethod.ADOPT,
            "holds": plan.holds,
            "differences": differences,
        }
        note = "\n".join(stop_times(service, definition, spec.bounds, states))
        if dry_run or session is None:
            effects = describe_differences(f"would change {spec.role}", differences)
            effects += _describe_effects(plan, service, definition, "would")
            return preview(data, changes, effects)._replace(note=note)
        for line in describe_differences(f"changing {spec.role}", differences):
            terminal.say(line)
        if plan.running or plan.cause:
            for effect in _describe_effects(plan, service, definition, "polity will"):
                terminal.say(effect)
        known_resources = role_conflicts.current_resources(service)
        timeout_s = invocation.options.timeout
        watcher = OutcomeWatcher(service, definition, session.node, timeout_s, invocation.interruption)
        change = _install(service, command, definition, changes, plan)
    if lacking:
        outcome = AddOutcome.STANDING_BY
        text = f"{session.node} has changed {spec.role}, but cannot take over without {', '.join(lacking)}"
    else:
        outcome, text = _await_result(watcher, service, change)
    may_conflict = is_new_default_role or role_conflicts.has_new_disk_or_address(definition, known_resources)
    if outcome is not AddOutcome.STANDING_BY and may_conflict:
        invocation.restart_clock()
        with suppress(SerfError, NoQuorum):  # the status shows such a conflict too
            role_conflicts.check_no_race(
                invocation.connect(),
                definition,
                known_resources,
                invocation.deadline,
                is_new_default_role=is_new_default_role,
            )
    if plan.way is ApplyMethod.ADOPT and outcome is AddOutcome.STANDING_BY:
        data |= {"interrupts": True, "adopts": False}
        stopped = ", ".join(plan.running)
        terminal.say(
            f"warning: {stopped} was stopped after all, because this node did not acquire the role "
            f"{spec.role}"
        )
    if why_guarded:
        terminal.say(
            f"{', '.join(dropped)} cannot start on this node, because it could still run on another: "
            f"{why_guarded}. Once you have dropped it on all nodes, repeat this command here to allow that. "
            f"To allow it now, run `polity service remove --force {shell_word(dropped[-1])}`"
        )
    if verbose:
        written = [f"wrote {path}" for path in changes.written]
        note = "\n".join([*note.splitlines(), *written])
    if invocation.options.as_json:
        for sentence in note.splitlines():
            terminal.say(sentence)
    return Answer({"outcome": outcome, **data}, text, note=note)


def _await_other_adoptions(
    session: Session, service: ManagedService, definition: Definition, timeout_s: float
) -> None:
    """Raise PolityError if this node would add a resource that another node is about to leave unmanaged."""
    if not service.command() or not set(definition.units) <= set(service.definition().units):
        failed_adoption.wait_for_other_nodes(session, definition.role, timeout_s, terminal.say)


def _await_result(
    watcher: OutcomeWatcher, service: ManagedService, change: PendingChange | None
) -> AddResult:
    """Wait for the service, and undo an adoption that fails meanwhile. Raises PolityError."""
    try:
        return watcher.wait(change)
    except AdoptionFailed as failure:
        assert change is not None
        raise Unfit(
            failed_adoption.undo(service, change, str(failure), _announce_undo), hint=failure.hint
        ) from None


def _announce_undo(warning: str) -> None:
    """Print the warning, and ignore stop signals so that this command can report its result.

    Child processes such as `systemctl` then ignore them too.
    """
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    _say_warning(warning)


def _install(
    service: ManagedService,
    command: SupervisorCommand,
    definition: Definition,
    files: FileChanges,
    plan: ServicePlan,
) -> PendingChange | None:
    """Apply the definition, and release what only the previous one used.

    Returns the change, if the supervisor may still roll it back. Raises PolityError.
    """
    before = service.definition()
    former_command = SupervisorCommand.of(service.command())
    change = rollback.prepare(service, command, plan)
    if change is None:
        pending_change.delete(service)
    else:  # written first, so that an interrupted command leaves no new definition without it
        files = files._replace(written={**pending_change.as_file(service, change), **files.written})
    install.add(service, definition, files, plan)
    mirrors.forget_former_mirror(before, definition)
    had_fence = before.fence == Fence.DISK
    if definition.fence != Fence.DISK and (
        message := disk_fence.leave(command, definition, had_fence=had_fence)
    ):
        terminal.say(message)
    if message := renaming.retire_former_role(former_command, command):
        terminal.say(message)
    return change


def _warn(definition: Definition, states: dict[str, State], options: list[str]) -> None:
    for state in states.values():
        for caveat in inspection.caveats(definition, state):
            _say_warning(caveat)
    for warning in starters.warnings(definition):
        _say_warning(warning)
    what_stays = neighbours.advice_on_unmanaged_neighbours(definition, states, options)
    upgrades = [(risk.text, risk.hint) for risk in upgrade_risks(states)]
    for problem, hint in (*what_stays, *upgrades):
        _say_warning(problem)
        terminal.say(f"  {hint}")


def _checked_session(
    invocation: Invocation,
    service: ManagedService,
    command: SupervisorCommand,
    dangers: Sequence[Danger],
    *,
    is_new_default_role: bool,
    is_optional: bool,
) -> Session | None:
    """Check the definition against the other nodes. Returns None if a dry run cannot reach them."""
    definition = command.definition(default_role="")
    try:
        session = invocation.connect()
        timeout_s = invocation.options.timeout
        if not is_optional:
            _await_other_adoptions(session, service, definition, timeout_s)
        mismatch = existing_service.mismatch_error(session, service, command)
        refuse_unless_dry_run(mismatch, _say_warning, dry_run=is_optional)
        warnings = admission.check_cluster(session, service, definition, invocation.interruption, timeout_s)
        if is_new_default_role:
            role_conflicts.check_default_role(session, definition, Deadline(timeout_s))
        second_copy = existing_service.unmanaged_copy_error(session, service, command, _say_warning)
        refuse_unless_dry_run(second_copy, _say_warning, dry_run=is_optional)
        new_dangers.check(session, service, definition, dangers, Deadline(timeout_s))
    except (SerfError, NoQuorum, NotFounded) as error:
        if not is_optional:
            raise
        session = None
        warnings = [f"could not check the other nodes: {error}"]
    for warning in warnings:
        _say_warning(warning)
    for danger in dangers:
        _say_warning(danger.text)
        terminal.say(f"  {danger.hint}")
    return session


def _say_warning(text: str) -> None:
    terminal.say(f"warning: {text}")


def _describe_effects(
    plan: ServicePlan, service: ManagedService, definition: Definition, verb: str
) -> list[str]:
    """Return lines that describe the plan's effect on the running service."""
    running = ", ".join(plan.running)
    if plan.way is ApplyMethod.KEEP:
        return []
    if plan.way is ApplyMethod.ADOPT:
        return [f"{verb} adopt {running} without a restart"]
    if plan.way is ApplyMethod.RELOAD and plan.holds:
        if plan.cause:
            return [f"{verb} restart {definition.text}, because {plan.cause}"]
        return [f"{verb} change the definition without a restart"]
    lines = []
    if running:
        lines.append(f"{verb} stop {running} on this node, because {plan.cause or 'this node is a standby'}")
    if plan.way is ApplyMethod.START:
        lines.append(f"{verb} enable and start {service.supervisor}")
    elif plan.cause and not plan.holds:
        lines.append(
            f"on the node that runs {definition.role}, this change needs a restart if {plan.cause} there too"
        )
    return lines


def facts_of(definition: Definition) -> dict[str, Any]:
    """Return the JSON keys that list the service's resources."""
    units = definition.services or definition.mounts
    return {"unit": units[-1] if units else "", "members": list(definition.resources)}
