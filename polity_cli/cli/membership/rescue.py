"""Implements `polity voters rescue`, which rebuilds a cluster on one surviving node."""

from contextlib import suppress

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import printable, say
from polity_cli.cli.common.voter_list_text import counted
from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name, voter_nodes
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.rescue import TERM_JUMP
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import LOST_LOCKS
from polity_cli.core.membership import rescue as rescuing
from polity_cli.core.membership.group_rescue.coordinator import (
    TIMEOUT_S,
    RescueCoordinator,
    check_own_cluster_is_lost,
)
from polity_cli.core.membership.group_rescue.notes import NoteStore
from polity_cli.core.membership.group_rescue.pending import PendingStep, pending_steps
from polity_cli.core.membership.group_rescue.survey import Surveyor
from polity_cli.core.membership.rescue import LatestTenure, LedgerContent, Rescued
from polity_cli.core.transport.served_serf import OtherSerfCluster
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import BadInput, SerfError, Unfit
from polity_cli.system.clock import Deadline
from polity_cli.system.disks import is_on_network

_CONFIRM_FLAG = "--i-know-that-decisions-may-be-lost"


@click.command(cls=Command, exits=(2, 7, 8, 130), example="polity voters rescue --show")
@click.option(
    "--show",
    is_flag=True,
    help="Only show what this node's ledger contains, so that you can compare the survivors.",
)
@click.option(
    _CONFIRM_FLAG, "confirmed", is_flag=True, help="Confirm the rescue. Nothing changes without this option."
)
@click.option(
    "--also",
    multiple=True,
    metavar="ROLE",
    help="Include a role that was in use but is missing from this ledger. May be repeated.",
)
@click.option(
    "--jump",
    type=click.IntRange(2, 10**12),
    default=TERM_JUMP,
    show_default=True,
    metavar="N",
    help="Raise each term by N, which must exceed the number of terms that this ledger may have missed.",
)
@click.option(
    "--node", metavar="NAME", help="Use the ledger of this node, if the state directory contains several."
)
@json_option
@with_location
def rescue(
    show: bool,
    confirmed: bool,
    also: tuple[str, ...],
    jump: int,
    node: str | None,
    as_json: bool,
    location: Location,
) -> int:
    """Rebuild the cluster from this node after a majority of the voters is PERMANENTLY lost.

    This is a last resort. The node becomes the only voter of a new cluster, with much higher terms. Any
    decisions that only the lost voters knew are lost. The old ledger and a record of the rescue are saved.
    The command refuses if it finds a quorum, and waits until Serf shows the lost nodes as failed.

    Never do this if the lost voters may come back. They would continue as the old cluster, and a role could
    have a holder in each (split brain). Commands that reach voters of both clusters exit with status 8. If
    nodes share a disk, first power off every node that may still have it mounted.

    If all voters used `polity agent --vote`, run this command with --i-know-that-decisions-may-be-lost on any
    surviving node. It merges the ledgers of all survivors, which then join the new cluster by themselves.

    With a permanent voter on the list, it uses only this node's ledger. Follow these steps:

    1. Run `polity voters rescue --show` on each surviving voter. Choose the one with the highest voter list
    version, then the highest terms, then the highest ballots.

    2. Wait until all leases have expired, by default one minute after the quorum was lost. On the other
    survivors, stop any pinned service with `systemctl restart polity-service@NAME`.

    3. Run this command with --i-know-that-decisions-may-be-lost on the chosen node. Add --also for each role
    that only another survivor showed.

    4. Run `polity dissolve --yes` on every other node that has a ledger, and then `polity voters sync` on the
    chosen node. The minimum quorum is now 1; raise it with `polity voters rule` when there are enough voters.

    5. Check `polity roles`. Free the roles of lost nodes with `polity recall`, after `polity unpin` if they
    are pinned.

    6. When no old ledger is in use, move the record of the rescue away to clear the warning in `polity
    doctor`.
    """
    with open_invocation("voters rescue", Options(as_json=as_json, location=location)) as invocation:
        if show and confirmed:
            raise BadInput(f"--show and {_CONFIRM_FLAG} cannot be used together", hint="use --show first")
        settings = location.settings()
        name, path = _choose_ledger(settings, node)
        if show:
            return invocation.report(_show(rescuing.show(path, name)))
        rescuing.check_exists(path, name)
        if not confirmed:
            raise BadInput(
                f"nothing was changed: a rescue loses all decisions that {_others(path, name)} made without "
                f"{name}, unless it can read them from another survivor. If the lost nodes ever come back, "
                "they form a second cluster, and a role can have two holders (split brain). " + LOST_LOCKS,
                hint="if `polity voters` finds no quorum and the nodes are permanently lost, add "
                f"{_CONFIRM_FLAG}. Unless all voters used `polity agent --vote`, first compare the "
                "survivors with --show, and follow the steps in `polity voters rescue --help`",
            )
        store = NoteStore(settings, name)
        session = _connect(invocation)
        if session is not None and session.node != name:
            check_own_cluster_is_lost(Surveyor(store, session))
            session = None
        surveyor = Surveyor(store, session)
        coordinator = RescueCoordinator(
            surveyor,
            also=also,
            jump=jump,
            rng=SystemRandomness(),
            stop=invocation.interruption,
            on_wait=lambda reason: say(f"polity: waiting: {reason}"),
        )
        done = coordinator.run(Deadline(TIMEOUT_S))
        if session is None:
            say(
                f"polity: warning: no other survivor was asked or reserved, because the Serf agent of {name} "
                f"could not be used at {settings.rpc_addr}. Do not run a rescue on any other node"
            )
        alive: set[str] = set()
        with suppress(SerfError):  # the rescue is complete, and must be reported
            alive = surveyor.alive()
        return invocation.report(_rescue_answer(done, pending_steps(done, alive)))


def _choose_ledger(settings: Settings, node: str | None) -> tuple[str, str]:
    """Return the node name and the path. In a directory that machines share, Serf knows which is ours."""
    if is_on_network(settings.state_dir):
        with suppress(SerfError), connect_to_serf(settings) as serf:
            own = node_name(serf)
            if node in (None, own):
                return own, ledger_path(settings.state_dir, settings.namespace, own)
    return rescuing.find_ledger(settings.state_dir, settings.namespace, node)


def _others(path: str, node: str) -> str:
    voters = voter_nodes(path, node)
    if voters is None:
        return "the lost voters"
    return ", ".join(sorted(voters - {node})) or "no other node"


def _connect(invocation: Invocation) -> Session | None:
    """Return a session, or None if the rescue has to work without Serf."""
    try:
        return invocation.connect(warn_of_rollbacks=False)
    except OtherSerfCluster:
        raise
    except SerfError, Unfit:  # Unfit: the ledger has been moved to another machine, for example
        return None


def _data(content: LedgerContent) -> dict[str, object]:
    voter_set = content.voter_list.current
    return {
        "outcome": "shown",
        "node": content.node,
        "voter": content.me.voter.hex(),
        "polity": content.me.polity.hex(),
        "epoch": content.me.epoch,
        "quorum": voter_set.q,
        "population": voter_set.n,
        "voters": [{"node": e.node, "voter": e.voter.hex()} for e in content.voter_list.voters],
        "roles": [row._asdict() | {"old_term": None} for row in content.roles],
        "ledger": content.path,
        "old_polity": None,
        "kept": None,
        "record": None,
        "sources": [content.node],
        "left_out": [],
        "pending": [],
    }


def _show(content: LedgerContent) -> Answer:
    me = content.me
    voter_list = content.voter_list
    head = f"{content.node}, voter {me.voter.hex()}: {_describe(voter_list)}"
    if voter_list.node_of(me.voter) != content.node:
        head += f"; {content.node} is NOT one of the voters"
    rows = _table(
        [(row, f"{row.known}  accepted {row.accepted}, promised {row.promised}") for row in content.roles]
    )
    note = (
        "Choose the survivor with the highest voter list version, then the highest terms, then the highest "
        "ballots (the times in milliseconds at the end of each line). A `confirmed` term was decided, and "
        "an `accepted` term may have been. For a `promised` role, only the name is known."
    )
    return Answer(_data(content), "\n".join([head, *rows]), note=note)


def _rescue_answer(done: Rescued, pending: list[PendingStep]) -> Answer:
    before = done.before
    after = done.after
    data = _data(after) | {
        "outcome": "rescued",
        "roles": [row._asdict() | {"old_term": term} for row, term in done.changes()],
        "old_polity": before.me.polity.hex(),
        "kept": done.kept,
        "record": done.record,
        "sources": done.sources,
        "left_out": list(done.inheritance.left_out) if done.inheritance else [],
        "pending": [step._asdict() for step in pending],
    }
    lines = [
        (
            f"rescued: {after.node} (voter {after.me.voter.hex()}) is now the only voter: "
            f"{_describe(after.voter_list)}"
        ),
        *_table([(row, f"(before: term {term}, {row.known})") for row, term in done.changes()]),
        f"old ledger: {done.kept}",
        f"record:     {done.record}",
    ]
    notes = [f"{_consequences(done)} {LOST_LOCKS}"]
    if pending:
        notes += ["Still to do:", *(f"- {printable(step.text)}" for step in pending)]
    return Answer(data, "\n".join(lines), note="\n".join(notes))


def _consequences(done: Rescued) -> str:
    if done.inheritance is None:
        return (
            "Now run `polity dissolve --yes` on every other node that has a ledger of the old cluster "
            f"{done.before.me.polity.hex()}, and then `polity voters sync` on this node. Check `polity "
            "roles`, because decisions made without this node are lost. `polity voters rescue --help` lists "
            "the remaining steps."
        )
    return (
        f"Decisions that are not in the ledgers of {', '.join(done.sources)} are lost: a role may have "
        "another holder, a job may repeat its last slot, and a pause, drain or pin may be gone. Check "
        f"`polity roles`. All other roles continue above term {floor_of(done.inheritance.polity)}. The other "
        "nodes join by themselves; check that with `polity voters`."
    )


def _table(rows: list[tuple[LatestTenure, str]]) -> list[str]:
    """Return a line for each role, which ends with the details that `rows` gives for the role."""
    width = max((len(printable(row.role)) for row, _ in rows), default=0)
    return [
        f"  {printable(row.role):{width}}  term {row.term} {printable(row.holder or 'vacant')}  {details}"
        for row, details in rows
    ] or ["  no roles"]


def _describe(voter_list: VoterList) -> str:
    voter_set = voter_list.current
    names = ", ".join(e.node for e in voter_list.voters)
    return (
        f"voter list version {voter_list.epoch} of cluster {voter_list.polity.hex()}, "
        f"{counted(voter_set.n, 'voter')} ({names}), quorum {voter_set.q}"
    )
