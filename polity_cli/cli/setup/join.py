"""Implements `polity join`, which sets up a node and joins it to an existing cluster."""

import getpass
import select
import sys
from collections.abc import Callable
from functools import cache, partial

import click

from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, expand_home_option
from polity_cli.cli.common.terminal import say, status_line
from polity_cli.cli.setup.node_setup import SetupOptions, set_up, this_machine, with_setup_options
from polity_cli.errors import BadInput, NotFounded
from polity_cli.serf.member_status import MemberStatus
from polity_cli.setup import addresses
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.admission import JoinAdmission, admit, current_keys
from polity_cli.setup.clone import as_new_node
from polity_cli.setup.files import plan_changes
from polity_cli.setup.keys import new_key, parse_keys, read_keys
from polity_cli.setup.node import decide_node
from polity_cli.setup.renaming import check_rename
from polity_cli.setup.scout import ClosedPort
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.interfaces import is_local
from polity_cli.system.signals import kill_children_on_fatal_signals
from polity_cli.system.waits import waiting_for

_MAX_SEEDS = 3
_STDIN_NOTICE_AFTER_S = 2.0
_RETRY_S = 1.0
"""The pause between attempts. It is about the time that `polity init` takes to start Serf."""


@click.command(
    cls=Command,
    short_help="Make this machine a node of an existing cluster.",
    exits=(2, 5, 6, 7, 8, 130),
    example="ssh db1 cat /var/lib/serf/keyring | polity join 10.0.0.1",
)
@click.argument("seed", metavar="ADDRESS")
@click.option(
    "--key-file",
    metavar="FILE",
    callback=expand_home_option,
    help="Read the cluster's encryption key from FILE.",
)
@click.option("--no-key", is_flag=True, help="Join a Serf cluster that has no encryption key.")
@click.option(
    "--new-node",
    is_flag=True,
    help="Join a cloned machine as a new node, and move the original's state aside.",
)
@with_setup_options
def join(seed: str, key_file: str | None, no_key: bool, new_node: bool, options: SetupOptions) -> int:
    """Set up this machine and join it to a cluster. ADDRESS is the address of any existing node.

    The command prompts for the cluster's encryption key, or reads it from stdin. Before it writes any files,
    it checks the port, the key and the node name. During this check, a node called polity-join-IP briefly
    appears in the cluster. If the node at ADDRESS is not up yet, the command first waits for it, for up to an
    additional --timeout.
    """
    kill_children_on_fatal_signals()
    with open_invocation("join", Options(as_json=options.as_json)) as invocation:
        if key_file and no_key:
            raise BadInput("--key-file and --no-key cannot be used together", hint="omit one of them")
        typed = addresses.parse(seed)
        given = [] if no_key else read_keys(key_file) if key_file else None
        machine = as_new_node(this_machine(options), options.request.name, is_asked=new_node)
        target = addresses.resolve(typed)
        node = decide_node(machine, options.request, target)
        if options.dry_run:
            needs_key = not no_key and not machine.is_foreign
            # The output hides every key, so any key stands in for the one that a real run asks for.
            admission = JoinAdmission(current_keys(machine) or given or [new_key()] * needs_key, ())
        else:
            attempt = partial(admit, machine, node, target, given, cache(_ask_for_key))
            admission = _admit_when_up(attempt, options.timeout)
        if not new_node:
            check_rename(machine, node.name, say)
        # Additional seeds let the node rejoin while the first seed is down. Serf stops trying as soon as it
        # has reached one seed, so the node itself must not be among them.
        others = [
            GossipAddress(member.addr, member.port)
            for member in admission.members
            if member.status == MemberStatus.ALIVE and machine.settings.namespace in member.tags
        ]
        more = [other for other in others if other not in (target, node.address) and not is_local(other.host)]
        seeds = [str(address) for address in (typed, *sorted(more))][:_MAX_SEEDS]
        changes = plan_changes(machine, node, admission.keys, seeds=seeds)
        return invocation.report(set_up(machine, node, changes, options, target))


@waiting_for("the other node to admit this one")
def _admit_when_up(attempt: Callable[[], JoinAdmission], timeout_s: float) -> JoinAdmission:
    """Wait until `polity init` has run on the other node, so that all nodes can be set up at once."""
    deadline = Deadline(timeout_s)
    last_error = ""
    while True:
        try:
            return attempt()
        except (ClosedPort, NotFounded) as error:
            if deadline.left_s() <= _RETRY_S:
                raise
            if str(error) != last_error:
                last_error = str(error)
                say(f"polity: {last_error}; waiting up to {deadline.left_s():.0f} s for `polity init` there")
        sleep(_RETRY_S)


def _ask_for_key() -> list[str]:
    if sys.stdin is None:
        return parse_keys(b"")
    if not sys.stdin.isatty():
        if not select.select([sys.stdin], [], [], _STDIN_NOTICE_AFTER_S)[0]:
            say("polity: reading the cluster's key from stdin; use `ssh -t` to get a prompt instead")
        return parse_keys(sys.stdin.buffer.read())
    status_line.stop()
    try:
        return parse_keys(
            getpass.getpass("Paste the key that `polity init` printed (input is hidden): ").encode()
        )
    except EOFError:
        return parse_keys(b"")
    finally:
        status_line.start()
