"""Implements `polity protect`, which gives an existing node the RPC token that a new node gets."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, json_option, seconds_option
from polity_cli.core.config.settings import Settings
from polity_cli.errors import PolityError, StillWorking, Unfit
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S
from polity_cli.setup import protection, services
from polity_cli.setup.admission import current_keys
from polity_cli.setup.files import SetupChanges, plan_changes
from polity_cli.setup.lost_access import losing_access
from polity_cli.setup.machine import GROUP, LocalMachine, Paths, inspect_machine
from polity_cli.setup.node import NodeSetup, SetupRequest, decide_node
from polity_cli.setup.readiness import NodeReadiness
from polity_cli.setup.start import start_node
from polity_cli.setup.token_restart import (
    TemporaryDrain,
    has_stale_supervisor,
    other_clients,
    quorum_shortage,
    units_to_restart,
)
from polity_cli.system import locks
from polity_cli.system.clock import Deadline
from polity_cli.system.manual import manual_page
from polity_cli.system.systemd import systemctl

_LOCK = "/run/polity-protect.lock"
_START_S = 60.0
"""How long the node may take to come back, as long as `polity join` waits by default."""


@click.command(
    cls=Command,
    short_help="Let only root and the group polity use this node.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={
        3: "the quorum needs this node, the drain failed, or you must restart Serf or the agent yourself"
    },
    example="polity protect",
)
@click.option("--no-drain", is_flag=True, help="Restart this node's services instead of moving them away.")
@click.option("--dry-run", is_flag=True, help="Show the files and programs, without changing anything.")
@seconds_option("--timeout", TIMEOUT_S, "How long to wait for the drain.")
@json_option
def protect(no_drain: bool, dry_run: bool, timeout: float, as_json: bool) -> int:
    """Make this node's Serf require an RPC token that only root and the group polity can read.

    `polity init` and `polity join` do this on a new node. Run this command on each node that they set up
    without a token. It drains the node, writes the token, restarts Serf, `polity agent` and the supervisors,
    and undrains the node. It then lists the other programs that you must restart.

    It also lists the jobs, units and cron entries whose users lose their access until you add them to the
    group; check these first with --dry-run. The command refuses while the quorum needs this node because
    another voter is down. It is safe to repeat, and continues after an interruption.
    """
    with open_invocation("protect", Options(as_json=as_json)) as invocation, _exclusively():
        invocation.interruption.abort_on_signal()
        machine = _own_machine()
        node = decide_node(machine, SetupRequest(), None)
        changes = plan_changes(machine, node, current_keys(machine), protects=True)
        needs_restart = changes.restarts_serf or machine.serf is None or has_stale_supervisor(machine)
        drain = TemporaryDrain(invocation.interruption, lambda text: terminal.say(f"polity: waiting: {text}"))
        drains = needs_restart and not no_drain
        if needs_restart and machine.serf:  # without Serf, the voters cannot be asked
            _check_quorum(machine, drains=drains, only_warns=dry_run)
        if drains and not dry_run:
            _drain(drain, machine, Deadline(timeout))
            machine = _own_machine()  # a drain can take an hour
            changes = plan_changes(machine, node, current_keys(machine), protects=True)
        drop_in = protection.missing_drop_in(machine, changes)
        paths = [*drop_in, *(file.path for file in changes.files)]
        units = units_to_restart(machine, node) if needs_restart else []
        # A job's next run reads the token, and a restart would only interrupt the current one.
        jobs = [unit for job in JobUnits.all() for unit in (job.service, job.manual)]
        programs = list(other_clients(machine.settings.rpc_addr, [*units, *jobs])) if needs_restart else []
        callers = _losing_access(machine, changes) if needs_restart else []
        data = {
            "node": node.name,
            "files": paths,
            "restarted": units,
            "programs": programs,
            "lose_access": callers,
        }
        if dry_run:
            lines = [f"would drain {node.name}"] if drains else []
            lines += [f"would write {path}" for path in paths]
            lines += [f"would restart {unit}" for unit in units]
            lines += [f"you would need to restart {program}" for program in programs]
            lines += [f"{caller} would lose its access" for caller in callers]
            text = "\n".join(lines) or "nothing to change"
            return invocation.report(Answer({"outcome": "dry_run", **data}, text))
        by_hand = services.plan_steps(machine, node, changes).by_hand
        protection.create_group(machine, changes)
        services.write_drop_ins(drop_in)
        services.write_files(machine, changes)
        for path in paths:
            terminal.say(f"wrote {path}")
        to_do = _listing("Restart these programs, so that they read the token:", programs)
        to_do += _listing("These cannot use polity or Serf until their users can read the token:", callers)
        try:
            _restart(machine, node, changes, units, by_hand)
            drain.end(changes.settings, Deadline(_START_S))
        except PolityError as error:
            error.hint = ". ".join(filter(None, [error.hint, "Then run `polity protect` again to finish"]))
            return invocation.report(Answer({"outcome": "incomplete", **data}, "\n".join(to_do), error))
        text = "\n".join([*_summary(node, changes, was_undrained=drain.was_undrained), *to_do])
        return invocation.report(Answer({"outcome": "protected", **data}, text))


@contextmanager
def _exclusively() -> Iterator[None]:
    """Keep a second command from restarting the node after this one has undrained it. Raises Unfit."""
    if os.geteuid() != 0:
        raise Unfit("only root can protect a node", hint="use sudo")
    if (lock := locks.acquire(_LOCK)) is None:
        raise Unfit("another `polity protect` is running on this node", hint="wait until it has finished")
    try:
        yield
    finally:
        locks.release(lock)


def _own_machine() -> LocalMachine:
    machine = inspect_machine(Paths(), may_lack_token=True)
    if machine.is_foreign:
        raise Unfit(
            "you have configured this node's Serf yourself, and polity does not change its settings",
            hint=f"to add a token, drain this node. Then, {protection.how_to_add_token(machine)}, and "
            f"finish as described in {manual_page('operations/security.md')}",
        )
    if not machine.has_own_serf:
        raise Unfit(
            "this node is not set up yet",
            hint="run `polity init` or `polity join ADDRESS`, which also protect it",
        )
    return machine


def _present_settings(machine: LocalMachine) -> Settings:
    """Return the settings that work now. An interrupted command may have written a token that Serf lacks."""
    return (
        machine.settings
        if machine.serf and machine.serf.has_token
        else machine.settings._replace(rpc_auth=None)
    )


def _check_quorum(machine: LocalMachine, *, drains: bool, only_warns: bool) -> None:
    """Raise StillWorking, or warn, if the restart would cost the quorum and so stop other nodes' services."""
    causes = quorum_shortage(_present_settings(machine), waits_for_drained=drains)
    if causes is None:
        return
    why = f"while {' and '.join(causes)}" if causes else "because there are too few other voters"
    text = f"the quorum needs this node {why}, so its restart may stop the services and jobs of all nodes"
    # Once the token is written, the node's commands fail until the restart, so that must stay possible.
    is_unfinished = bool(machine.settings.rpc_auth)
    may_continue = not causes or is_unfinished
    if only_warns or (may_continue and not drains):
        terminal.say(terminal.printable(f"polity: {text}"))
        return
    repair = "bring that voter back, undrain it, or run `polity voters remove NODE` if it is permanently down"
    hint = f"{repair if causes else 'add more voters'}. Then run this command again"
    if may_continue:
        hint += ". To accept that instead, run `polity protect --no-drain`"
    raise StillWorking(f"this node is not protected yet: {text}", hint=hint)


def _losing_access(machine: LocalMachine, changes: SetupChanges) -> list[str]:
    if changes.group:
        return losing_access(changes.group, protection.service_users(machine, changes))
    with suppress(OSError, KeyError):  # an earlier command or the operator has chosen the group
        return losing_access(Path(changes.settings.rpc_auth_file or "").group(), ())
    return []


def _drain(drain: TemporaryDrain, machine: LocalMachine, deadline: Deadline) -> None:
    terminal.say("draining this node; if its services cannot move, interrupt this and add --no-drain")
    try:
        done = drain.begin(_present_settings(machine), deadline)
    except PolityError as error:
        # The drain's own hints refer to options that this command does not have.
        error.hint = (
            "this node is not protected yet. Run `polity protect --no-drain` to restart its services in "
            "place, or `polity drain` for advice on moving them. If it stays drained, run `polity undrain`"
        )
        if isinstance(error, StillWorking) and quorum_shortage(
            _present_settings(machine), waits_for_drained=False
        ):
            error.hint = "bring the other voters back or undrain them, and run this command again"
        raise
    for warning in done.doubts:
        terminal.say(f"polity: {terminal.printable(warning)}")
    terminal.say(terminal.printable(f"{done.node} is drained"))


def _restart(
    machine: LocalMachine, node: NodeSetup, changes: SetupChanges, units: list[str], by_hand: list[str]
) -> None:
    """Restart the units, and wait until the node works. Raises PolityError."""
    # In one transaction, systemd stops the supervisors before Serf, and finishes even if this process dies.
    if units:
        systemctl("restart", "--", *units)
    if by_hand:
        raise StillWorking(
            "the token is written, but systemd does not manage all programs of this node",
            hint=f"start {' and '.join(f'`{command}`' for command in by_hand)}",
        )
    ready = NodeReadiness(
        changes.settings,
        node,
        Deadline(_START_S),
        lambda what: terminal.status_line.start(f"waiting for {what}"),
        is_sole_voter=False,
    )
    start_node(machine, node, changes, services.Steps([], [], [], []), None, ready)


def _summary(node: NodeSetup, changes: SetupChanges, *, was_undrained: bool) -> Iterator[str]:
    yield f"{node.name} is protected{', and can run services and jobs again' if was_undrained else ''}."
    if changes.group:
        yield f"Other users' programs and cron jobs need the group {GROUP}: `usermod -aG {GROUP} USER`."
        yield "When all nodes are protected, run `polity rotate-key`, because local users could read the key."


def _listing(title: str, items: list[str]) -> list[str]:
    return [title, *(f"  {item}" for item in items)] if items else []
