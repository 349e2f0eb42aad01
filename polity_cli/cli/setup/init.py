"""Implements `polity init`, which sets up the first node of a cluster."""

import sys

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, expand_home_option
from polity_cli.cli.common.terminal import say
from polity_cli.cli.setup.node_setup import SetupOptions, set_up, this_machine, with_setup_options
from polity_cli.core.client.setup_hints import JOIN_HINT
from polity_cli.core.consensus.voter_change import MOST_VOTERS
from polity_cli.core.transport.serf_queries import expect_tag
from polity_cli.errors import BadInput, FoundingRefused
from polity_cli.setup import first_run
from polity_cli.setup.admission import current_keys
from polity_cli.setup.files import plan_changes
from polity_cli.setup.keys import new_key, read_keys
from polity_cli.setup.machine import LocalMachine
from polity_cli.setup.node import NodeSetup, decide_node
from polity_cli.setup.renaming import check_former_ledgers, check_rename
from polity_cli.system.shell import shell_line

_DEFAULT_VOTERS = 3
_NO_KEY = (
    "This Serf cluster has no encryption key, so any host that can reach its port can vote. Set encrypt_key "
    "on all nodes."
)


@click.command(
    cls=Command,
    short_help="Make this machine the first node of a new cluster.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity init",
)
@click.option(
    "--expect",
    type=click.IntRange(1, MOST_VOTERS),
    metavar="N",
    help="Bootstrap when N voters have joined; 2 is refused [default: 3].",
)
@click.option(
    "--key-file",
    metavar="FILE",
    callback=expand_home_option,
    help="Read the cluster's encryption key from FILE [default: a new key].",
)
@with_setup_options
def init(expect: int | None, key_file: str | None, options: SetupOptions) -> int:
    """Set up this machine as the first node of a new cluster.

    The command creates an encryption key, configures Serf and polity, and starts both. Then run `polity join`
    on the other nodes. The cluster is bootstrapped once N voters have joined, and keeps working as long as a
    majority of them is up.

    An existing Serf agent keeps its name, address and key. If you run the command again, it changes only what
    you specify.
    """
    with open_invocation("init", Options(as_json=options.as_json)) as invocation:
        if expect == 2:
            raise BadInput(
                "a cluster of two voters stops working if either of them fails",
                hint="use at least three. Alternatively, start with --expect 1, and voters are added as "
                "they join",
            )
        if expect == 1 and key_file:
            raise BadInput(
                "--expect 1 bootstraps a new cluster immediately, but the --key-file may belong to an "
                "existing cluster",
                hint="omit --key-file. To bring a node back into its cluster, use `polity join ADDRESS`",
            )
        given = read_keys(key_file) if key_file else []
        machine = this_machine(options)
        node = decide_node(machine, options.request, None)
        is_first_run = machine.node_file not in machine.config.sources
        keys = _choose_keys(machine, given, may_create=is_first_run and not machine.is_foreign)
        if expect is None and is_first_run and not _peer_expects_voters(machine):
            expect = _DEFAULT_VOTERS
        check_rename(machine, node.name, say)
        if expect == 1:  # this asks for a bootstrap, as `polity found` does
            _check_sole_voter(machine, node, is_first_run=is_first_run or first_run.is_unfinished(machine))
        else:
            check_former_ledgers(machine, node.name)
        changes = plan_changes(machine, node, keys, expect=expect or 0)
        if expect == 1 and is_first_run and not options.dry_run:
            first_run.note_begin(machine)
        answer = set_up(machine, node, changes, options, is_sole_voter=expect == 1)
        return invocation.report(
            answer if options.dry_run else _with_join_instructions(answer, machine, node, keys)
        )


def _choose_keys(machine: LocalMachine, given: list[str], *, may_create: bool) -> list[str]:
    """Return the encryption keys to use. Existing keys are kept, or the node would lose its cluster."""
    current = current_keys(machine)
    if given and (current or machine.peers) and set(current).isdisjoint(given):
        raise BadInput(
            f"this node's cluster has {'a different key from the --key-file' if current else 'no key'}",
            hint="omit --key-file. To change the key of a running cluster, use `polity rotate-key`",
        )
    return current or given or ([new_key()] if may_create else [])


def _peer_expects_voters(machine: LocalMachine) -> bool:
    return any(expect_tag(machine.settings.namespace) in peer.tags for peer in machine.peers)


def _check_sole_voter(machine: LocalMachine, node: NodeSetup, *, is_first_run: bool) -> None:
    """Refuse --expect 1 if this may be a partitioned node that has lost its ledger.

    Such a node would bootstrap a second cluster. Serf forgets failed nodes, so after the first setup there is
    no way to prove that the node has always been alone.
    """
    if not node.votes:
        raise BadInput("--expect 1 makes this node the only voter", hint="omit --no-vote")
    is_isolated = bool(machine.config.entries("retry_join")) and not machine.peers
    if (is_isolated or not is_first_run) and machine.voter_list(node.name) is None:
        raise FoundingRefused(
            "refusing to bootstrap a new cluster: this node was set up before, and may belong to a cluster "
            "that it cannot reach",
            hint=JOIN_HINT,
        )


def _with_join_instructions(
    answer: Answer, machine: LocalMachine, node: NodeSetup, keys: list[str]
) -> Answer:
    command = shell_line(["polity", "join", node.address.short])
    if not keys:
        text = f"On each other node run `{command} --no-key`. {_NO_KEY}"
    elif sys.stdout is not None and sys.stdout.isatty():
        text = f"On each other node run `{command}`, and paste this key:\n  {keys[0]}"
    else:  # the output may go into a log
        file = machine.config.source_of("encrypt_key") or machine.config.text("keyring_file")
        text = f"On each other node run `{command}`, and give it the key in {file or machine.paths.keyring}."
    return answer._replace(text=f"{answer.text}\n{text}")
