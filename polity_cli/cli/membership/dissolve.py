"""Implements `polity dissolve`, which takes a node out of its cluster so that it can join another."""

from contextlib import closing

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, with_options
from polity_cli.cli.common.results import sentence
from polity_cli.cli.common.terminal import printable
from polity_cli.core.client.local import open_ledger
from polity_cli.core.consensus.work_locks import LOST_LOCKS
from polity_cli.core.membership import dissolve as dissolution
from polity_cli.core.membership.dissolve import Inventory, rows
from polity_cli.errors import BadInput, PolityError


@click.command(
    cls=Command,
    short_help="Give up one of two clusters that were joined by mistake.",
    exits=(2, 6, 7, 8, 130),
    example="polity dissolve --yes",
)
@click.option(
    "--yes", is_flag=True, help="Leave the cluster. Without this option, only show what would be lost."
)
@with_options
def dissolve(yes: bool, options: Options) -> int:
    """Permanently take this node out of its polity cluster, so that it can join another one.

    Use this if two separately bootstrapped clusters were joined by mistake, or on the other nodes after
    `polity voters rescue`. Without --yes, the command only shows the roles that would be lost.

    With --yes, it saves a list of the roles and a copy of the ledger, and resets this node so that it belongs
    to no cluster. No restart is needed. Run it on each node of the cluster that you are giving up, and then
    run `polity voters sync` on a node of the cluster that you are keeping.

    It also abandons an interrupted bootstrap that cannot finish. `polity doctor` lists the nodes for that.

    On a node that has joined a rescued cluster by itself, the command changes nothing, unless that cluster
    has lost its quorum or conflicts with an unrelated one.
    """
    with open_invocation("dissolve", options) as invocation:
        session = invocation.connect(suppresses_hook_checks=True)
        obsolete = dissolution.archive_if_followed(session)
        if obsolete and not dissolution.may_give_up_rescued(
            session, invocation.settings, invocation.deadline
        ):
            obsolete = None

        def protecting_archive() -> str | None:
            archive = dissolution.archive_if_followed(session)
            return None if archive == obsolete else archive

        inventory = kept = error = None
        try:
            if not protecting_archive():
                inventory = dissolution.take_inventory(session, deadline=invocation.deadline)
            # The agent may follow a rescue at any moment, so the inventory may be that of the new cluster.
            if yes and inventory is not None and not protecting_archive():
                state_dir = invocation.settings.state_dir
                with closing(open_ledger(state_dir, session.namespace, session.node)) as ledger:
                    kept = dissolution.leave(ledger, session.node, inventory)
        except PolityError:
            if not protecting_archive():
                raise
        if kept is None and (archive := protecting_archive()):
            inventory = None
            outcome = "nothing_to_do"
            text = f"{session.node} has already joined the rescued cluster, so nothing was changed"
            hint = f"To give up that cluster too, first move the old ledger {archive} to another directory."
        elif inventory is None:
            outcome = "nothing_to_do"
            text = f"{session.node} does not belong to any polity cluster"
            hint = (
                "When all nodes have left the old cluster, run `polity voters sync` on a node of the "
                "cluster that you are keeping."
            )
        elif kept is None:
            outcome = "planned"
            text = _describe(inventory)
            hint = _consequences(inventory)
            error = BadInput(
                "nothing was changed: leaving the cluster cannot be undone, so it needs --yes", hint=hint
            )
        else:
            outcome = "dissolved"
            hint = _next_steps(session.node, inventory)
            text = (
                f"{_describe(inventory)}\n{session.node} has left cluster {inventory.polity.hex()}\nits "
                f"ledger is kept in {kept.ledger}\nits roles are listed in {kept.roles}"
            )
        data = {
            "outcome": outcome,
            "node": session.node,
            "polity": None if inventory is None else inventory.polity.hex(),
            "roles": [] if inventory is None else rows(inventory),
            "ledger": None if kept is None else kept.ledger,
            "list": None if kept is None else kept.roles,
            "same": [] if inventory is None else list(inventory.same),
            "others": [] if inventory is None else list(inventory.others),
            "hint": hint,
            "seconds": invocation.seconds(),
        }
        return invocation.report(Answer(data, text, error, note="" if error else hint))


def _describe(inventory: Inventory) -> str:
    nodes = ", ".join(inventory.same) or "no node"
    if inventory.is_unfinished:
        return printable(f"unfinished bootstrap of cluster {inventory.polity.hex()}, accepted by {nodes}")
    lines = [f"cluster {inventory.polity.hex()}, voter list version {inventory.epoch}, answered by {nodes}"]
    if inventory.others:
        lines.append(f"in another cluster: {', '.join(inventory.others)}")
    lines = [printable(line) for line in lines]
    for role, tenure, source in inventory.roles:
        lines.append(f"  {sentence(role, tenure)}{'' if source == 'quorum' else ', according to its ledger'}")
    return "\n".join(lines if inventory.roles else [*lines, "  no roles"])


def _consequences(inventory: Inventory) -> str:
    if inventory.is_unfinished:
        text = "with --yes, this node abandons that bootstrap"
        if inventory.missing:
            text += (
                f". First make sure that this cluster is not running on {', '.join(inventory.missing)}, or "
                "there will be two clusters (split brain)"
            )
        return text
    if not inventory.others:
        return (
            "no node of another cluster answers. If there is no other cluster, --yes gives up your only "
            f"cluster and all its roles. {LOST_LOCKS}"
        )
    return (
        "with --yes, this node leaves its cluster, whose roles are lost once all of its nodes "
        f"({', '.join(inventory.same)}) have left. The cluster of {', '.join(inventory.others)} keeps its "
        f"roles. {LOST_LOCKS}"
    )


def _next_steps(node: str, inventory: Inventory) -> str:
    rest = [name for name in inventory.same if name != node]
    first = f"Now run `polity dissolve --yes` on {', '.join(rest)}, then" if rest else "Now run"
    if inventory.is_unfinished:
        return f"{first} an election or `polity found`, to bootstrap a new cluster."
    other = inventory.others[0] if inventory.others else "a node of the other cluster"
    return (
        f"{first} `polity voters sync` on {other}. Terms in the other cluster may be lower than those "
        "listed here, so reset any resource that has stored one of them as a fencing token."
    )
