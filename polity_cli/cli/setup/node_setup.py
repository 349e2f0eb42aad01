"""Provides the options, final steps and output that `polity init` and `polity join` share."""

import json
import os
from collections.abc import Callable, Iterator
from functools import wraps
from typing import Any, NamedTuple

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.options import Function, add_options, json_option, seconds_option
from polity_cli.cli.common.voter_list_text import describe_voter_set
from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.http import DEFAULT_PORT as HTTP_PORT
from polity_cli.core.membership.advice import advice_on_voters
from polity_cli.core.membership.fault_tolerance import advice
from polity_cli.core.membership.voters import VoterListStatus
from polity_cli.doctor import stop_order
from polity_cli.errors import Unfit
from polity_cli.setup import clone, first_run, protection, services
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.existing_serf import SerfAccess, check_no_other_serf
from polity_cli.setup.files import SECRET_SETTINGS, SetupChanges
from polity_cli.setup.machine import LocalMachine, Paths, inspect_machine
from polity_cli.setup.node import NodeSetup, SetupRequest
from polity_cli.setup.readiness import BootstrapProgress, NodeReadiness
from polity_cli.setup.scout import serf_program
from polity_cli.setup.start import start_node
from polity_cli.system import precedence_units
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import systemctl
from polity_cli.system.unit_files import read

_USUAL_VOTERS = 9
_OPTIONS = (
    click.option("--name", metavar="NAME", help="The node's name [default: the host name]."),
    click.option(
        "--address",
        metavar="HOST[:PORT]",
        help="The address at which other nodes reach this one. You can also specify a network interface or "
        "a subnet [default: chosen from the routing table].",
    ),
    click.option(
        "--agent/--hook",
        "has_agent",
        default=None,
        help="Vote through the `polity agent` daemon, or through a slower event handler that Serf starts "
        "for each query [default: --agent].",
    ),
    click.option(
        "--vote/--no-vote",
        "votes",
        default=None,
        help="Whether this node votes. A node that does not vote can still hold roles [default: --vote].",
    ),
    click.option(
        "--http",
        "has_http",
        is_flag=True,
        help="Serve the status page, metrics and load balancer checks on port 7380.",
    ),
    click.option(
        "--rpc-addr",
        metavar="HOST:PORT",
        help="The RPC address of a Serf agent that already runs here [default: $SERF_RPC_ADDR].",
    ),
    click.option(
        "--rpc-auth-file",
        metavar="FILE",
        help="Read Serf's RPC token from FILE [default: the token in Serf's configuration].",
    ),
    click.option(
        "--allow-no-token",
        "allows_no_token",
        is_flag=True,
        help="Accept an existing Serf agent that has no RPC token, although every local user can then "
        "control the cluster.",
    ),
    click.option("--dry-run", is_flag=True, help="Show the files and commands, without changing anything."),
    seconds_option("--timeout", 60, "How long to wait for the node to become ready."),
    json_option,
)


class SetupOptions(NamedTuple):
    request: SetupRequest
    dry_run: bool
    timeout: float
    as_json: bool
    access: SerfAccess


def with_setup_options(function: Function) -> Callable[..., Any]:
    """Add the options of `SetupOptions`, passed as one argument `options`."""

    @wraps(function)
    def wrapped(*, dry_run: bool, timeout: float, as_json: bool, **given: Any) -> Any:
        request = SetupRequest(*(given.pop(name) for name in SetupRequest._fields))
        access = SerfAccess.of(given.pop("rpc_addr"), given.pop("rpc_auth_file"))
        return function(options=SetupOptions(request, dry_run, timeout, as_json, access), **given)

    return add_options(wrapped, *_OPTIONS)


def this_machine(options: SetupOptions) -> LocalMachine:
    """Inspect this machine. Raises Unfit unless this user can set it up."""
    if os.geteuid() != 0:
        raise Unfit(
            "only root can set up a node",
            hint="use sudo. If Serf already runs here, no setup is needed: run "
            "`polity agent --install`. To try polity without a cluster, run `polity demo`",
        )
    serf_program()
    machine = inspect_machine(Paths(), options.access)
    is_chosen = "rpc_addr" in machine.settings.sources or machine.node_file in machine.config.sources
    if machine.serf is None and not is_chosen:
        check_no_other_serf(machine.settings.rpc_addr, machine.paths.config)
    if not options.request.allows_no_token:
        protection.check_has_token(machine)
    return machine


def set_up(
    machine: LocalMachine,
    node: NodeSetup,
    changes: SetupChanges,
    options: SetupOptions,
    seed: GossipAddress | None = None,
    *,
    is_sole_voter: bool = False,
) -> Answer:
    """Write the files, start the services, and wait until the node works. Raises PolityError."""
    steps = services.plan_steps(machine, node, changes)
    commands = [" ".join(("systemctl", *args)) for args in (*steps.before, *steps.serf, *steps.agent)]
    drop_ins = stop_order.missing_drop_ins(machine.settings.rpc_addr)
    drop_ins |= protection.missing_drop_in(machine, changes)
    unit_paths = [*precedence_units.missing(), *drop_ins]
    note = ". ".join(node.notes)
    data = {
        "node": node.name,
        "address": str(node.address),
        "files": [*(file.path for file in changes.files), *unit_paths],
        "commands": commands,
        "by_hand": steps.by_hand,
        "hint": note,
    }
    if options.dry_run:
        lines = [f"would move {path} away" for path in clone.inherited_files(machine)]
        lines += [f"would let the group {changes.group} control the cluster"] if changes.group else []
        lines += [f"would write {path}" for path in unit_paths]
        lines += [*_preview(machine, changes), *(f"would run {command}" for command in commands)]
        lines += [f"you would need to run: {command}" for command in steps.by_hand]
        text = "\n".join([*(lines or ["nothing to change"]), _describe_ports(node, changes)])
        return Answer({"outcome": "dry_run", **data}, text, note=note)
    protection.create_group(machine, changes)
    precedence_units.install()
    services.write_drop_ins(drop_ins)
    for args in steps.before:
        systemctl(*args)
    if original := machine.original:
        terminal.say(f"moved the files of {original.name} to {clone.move_inherited_files(machine, original)}")
    services.write_files(machine, changes)
    if not node.has_agent:
        services.chown_state_to_serf(machine)
    services.claim_machine(machine, node)
    for path in [*drop_ins, *(file.path for file in changes.files)]:
        terminal.say(f"wrote {path}")
    if changes.group:
        terminal.say(f"only root and the group {changes.group} can use polity and Serf on this node")
    if steps.by_hand:
        lines = [
            (
                "systemd does not manage these programs. Start them yourself, and run this command again to "
                "check:"
            )
        ]
        text = "\n".join(
            [*lines, *(f"  {command}" for command in steps.by_hand), _describe_ports(node, changes)]
        )
        return Answer({"outcome": "not_started", **data}, text, note=note)
    ready = NodeReadiness(
        changes.settings,
        node,
        Deadline(options.timeout),
        lambda what: terminal.status_line.start(f"waiting for {what}"),
        is_sole_voter=is_sole_voter,
    )
    progress, warnings = start_node(machine, node, changes, steps, seed, ready)
    first_run.note_end(machine)
    text = "\n".join([f"{_describe_node(node)}. {_state(progress)}", _describe_ports(node, changes)])
    note = ". ".join([*node.notes, *warnings, *_advice(machine, node, progress)])
    outcome = "waiting" if progress.found is None else "ready"
    return Answer({"outcome": outcome, **data, "hint": note}, text, note=note)


def _preview(machine: LocalMachine, changes: SetupChanges) -> Iterator[str]:
    """Describe the files without their secrets, because the output may go into a log."""
    for file in changes.files:
        if file.path == machine.node_file:
            shown = {
                key: "..." if key in SECRET_SETTINGS else value
                for key, value in json.loads(file.text).items()
            }
            lines = json.dumps(shown, indent=2).splitlines()
        elif file.path == machine.paths.config:  # the operator's lines may have a secret URL
            own_lines = read(file.path).splitlines()
            lines = [line for line in file.text.splitlines() if line and line not in own_lines]
        else:
            lines = [] if file.is_secret else file.text.splitlines()
        yield f"would write {file.path}{':' if lines else ', which is secret'}"
        yield from (f"  {line}" for line in lines)


def _describe_node(node: NodeSetup) -> str:
    return f"{node.name} is up at {node.address.short}{'' if node.votes else ', and does not vote'}"


def _state(progress: BootstrapProgress) -> str:
    if (voter_status := progress.found) is not None:
        names = ", ".join(voter.node for voter in voter_status.voter_list.voters)
        size = describe_voter_set(
            voter_status.voter_list.current, answering=voter_status.quorum + voter_status.quorum_margin
        )
        return f"The cluster is ready: {names}; {size}."
    if not progress.expected:
        return (
            "No bootstrapped cluster was found. Wait for its voters to come up, or run `polity found` if "
            "this is a new cluster."
        )
    return (
        f"The cluster will be ready when {progress.expected} voters have joined; it has "
        f"{len(progress.voters)} so far."
    )


def _describe_ports(node: NodeSetup, changes: SetupChanges) -> str:
    settings = changes.settings
    ports = [f"{node.address.port} (TCP and UDP) between all nodes"]
    if node.has_agent and (direct := settings.direct or DirectSettings()).enabled:
        ports.append(f"{direct.port} (TCP) between agents")
    text = f"Ports to keep open: {', '.join(ports)}."
    if node.has_agent and (settings.http or node.has_http):
        page = (
            GossipAddress(settings.http.host, settings.http.port)
            if settings.http
            else GossipAddress(node.address.host, HTTP_PORT)
        )
        text += f" Status page: http://{page}/"
    return text


def _advice(machine: LocalMachine, node: NodeSetup, progress: BootstrapProgress) -> Iterator[str]:
    if (voter_status := progress.found) is None:
        return
    voter_list = voter_status.voter_list
    is_listed = any(voter.node == node.name for voter in voter_list.voters)
    if is_listed and not node.votes:
        yield (
            "This node is still on the voter list. To remove it, run `polity voters remove "
            f"{shell_word(node.name)}`"
        )
    if node.votes and len(voter_list.voters) > _USUAL_VOTERS:
        yield (
            f"Having more than {_USUAL_VOTERS} voters slows down decisions: join additional nodes with "
            "--no-vote"
        )
    former = machine.config.text("node_name")
    if former != node.name and any(voter.node == former for voter in voter_list.voters):
        yield (
            "This node's previous name is still on the voter list: run `polity voters remove "
            f"{shell_word(former)}`"
        )
    elif text := _fault_tolerance_advice(voter_status):
        yield text


def _fault_tolerance_advice(voter_status: VoterListStatus) -> str:
    """Return advice on improving fault tolerance, by repairing voters or else changing the voter list."""
    if voter_status.quorum_margin < voter_status.may_fail:
        return advice_on_voters(voter_status)
    return advice(voter_status.voter_list)
