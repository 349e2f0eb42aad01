"""`polity init`."""

import sys

import click

from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.node_setup import SetupOptions, set_up, this_machine, with_setup_options
from polity_cli.cli.options import Command, Options
from polity_cli.consensus.enrolment import MOST_VOTERS
from polity_cli.setup.admission import current_keys
from polity_cli.setup.files import plan_changes
from polity_cli.setup.keys import new_key
from polity_cli.setup.machine import Machine
from polity_cli.setup.node import NodeSetup, decide_node
from polity_cli.transport.serf_queries import expect_tag

_DEFAULT_VOTERS = 3
_NO_KEY = "This Serf has no key, so every host that reaches its port can vote: set encrypt_key on all nodes."


@click.command(
    cls=Command,
    short_help="Make this machine the first node of a new cluster.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity init",
)
@click.option("--expect", type=click.IntRange(1, MOST_VOTERS), metavar="N", help="The number of voters [3].")
@with_setup_options
def init(expect: int | None, options: SetupOptions) -> int:
    """Make this machine the first node: create a key, write the files of Serf and polity, and start both.

    The polity is founded once N voters have joined, and a minority of them may fail. An existing Serf keeps
    its name, address and key. A second run changes only what its options say.
    """
    with open_invocation("init", Options(as_json=options.as_json)) as invocation:
        machine = this_machine()
        node = decide_node(machine, options.request, None)
        has_key_choice = not machine.is_foreign and machine.node_file not in machine.config.sources
        keys = current_keys(machine) or ([new_key()] if has_key_choice else [])
        if expect is None:
            expect = 0 if expect_tag(machine.settings.namespace) in machine.config.tags() else _DEFAULT_VOTERS
        answer = set_up(machine, node, plan_changes(machine, node, keys, expect=expect), options)
        return invocation.report(answer if options.dry_run else _with_invitation(answer, machine, node, keys))


def _with_invitation(answer: Answer, machine: Machine, node: NodeSetup, keys: list[str]) -> Answer:
    command = f"polity join {node.address.short}"
    if not keys:
        text = f"On each other node run `{command} --no-key`. {_NO_KEY}"
    elif sys.stdout is not None and sys.stdout.isatty():
        text = f"On each other node run `{command}`, and paste this key:\n  {keys[0]}"
    else:  # the output may go into a log
        file = machine.config.source_of("encrypt_key") or machine.config.text("keyring_file")
        text = f"On each other node run `{command}`, and give it the key in {file or machine.paths.keyring}."
    return answer._replace(text=f"{answer.text}\n{text}")
