"""Implements `polity rotate-key`, which replaces Serf's encryption key on all nodes."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.setup.key_rotation import replace_keys
from polity_cli.system.waits import waiting_for


@click.command(
    "rotate-key",
    cls=Command,
    short_help="Replace the cluster's encryption key without downtime.",
    exits=(2, 3, 5, 6, 7, 8, 130),
    meanings={3: "another rotation is running, or this node is drained"},
    example="polity rotate-key",
)
@click.option("--force", is_flag=True, help="Continue although nodes are down, and lock them out.")
@click.option(
    "--allow-unverified",
    is_flag=True,
    help="Continue although nodes have no RPC token, or their keyring cannot be checked. A node without a "
    "keyring_file is locked out at its next restart.",
)
@json_option
@with_location
def rotate_key(force: bool, allow_unverified: bool, as_json: bool, location: Location) -> int:
    """Install a new encryption key on all nodes, and remove the old keys. Run this on one node.

    The command first checks that every node is up, saves its keys, and has an RPC token. Unlike `serf keys`,
    it keeps the keys out of the process list. It is safe to repeat.
    """
    with open_invocation("rotate-key", Options(as_json=as_json, location=location)) as invocation:
        invocation.interruption.abort_on_signal()
        with waiting_for("the nodes to change their keys"):
            count, keyring = replace_keys(
                invocation.settings, force=force, allows_unverified=allow_unverified
            )
        text = (
            f"the new encryption key is in use on {count} node{'s' if count != 1 else ''}, and is saved in "
            f"{keyring or 'the keyring_file of Serf'}.\n"
            "Replace all copies of the old key, as in launch templates and playbooks, or new nodes cannot "
            "join."
        )
        return invocation.report(
            Answer({"outcome": "rotated", "nodes": count, "keyring": keyring or None}, text)
        )
