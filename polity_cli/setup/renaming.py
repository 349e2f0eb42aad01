"""Checks that a node's new name neither stops its cluster nor blocks a new one. It changes nothing.

A ledger belongs to one node name, so a renamed node is a new voter, and its old vote is lost.
"""

import os
from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.client.client import open_session
from polity_cli.core.client.former_ledgers import describe_former, find_former_ledgers
from polity_cli.core.membership.voters import VoterListStatus, read_voter_status
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.errors import FoundingRefused, NotFounded, PolityError, Unfit
from polity_cli.serf.member_status import MemberStatus
from polity_cli.setup.machine import LocalMachine
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_line, shell_option, shell_word

_ASK_S = 10.0
"""How long to wait for the voters. It is enough for hooks to answer."""


def check_rename(machine: LocalMachine, name: str, say: Callable[[str], None]) -> None:
    """Raise Unfit if `name` renames a voter without which the other voters have no quorum.

    If no voter can be asked, `say` gets a warning instead. Nothing is reserved, so two nodes that are renamed
    at the same time can both pass.
    """
    old = machine.serf.me.name if machine.serf else machine.config.text("node_name")
    if old in ("", name) or (stored := machine.voter_list(old)) is None:
        return
    status = _ask_voters(machine)
    listed = {entry.node for entry in (status.voter_list if status else stored).voters}
    is_return = name in listed and machine.voter_list(name) is not None
    if is_return or old not in listed:
        return
    if status is None:
        say(
            f"warning: could not ask the voters whether their quorum needs {old}. If the cluster has no "
            f"quorum afterwards, run this command again with {shell_option('--name', old)}"
        )
        return
    others = {voter for node, voter in status.dependable.items() if node != old}
    if not status.voter_list.is_quorum(others):
        raise Unfit(
            f"refusing to rename {old} to {name}: a renamed node loses its vote, and the other voters have "
            f"no quorum without {old}; nothing was changed",
            hint=f"keep the name {old}, or {_way_to_spare(status, old)}",
        )


def _ask_voters(machine: LocalMachine) -> VoterListStatus | None:
    """Return the state of the voters, or None if none of them answers."""
    if machine.serf is None:
        return None
    with suppress(PolityError), open_session(machine.settings) as session:
        status = read_voter_status(session, deadline=Deadline(_ASK_S))
        if any(row.enrolled and row.answers for row in status.voters):
            return status
    return None


def _way_to_spare(status: VoterListStatus, old: str) -> str:
    """Return the step after which the quorum can do without the voter `old`."""
    working = status.dependable.items()
    absent = [e.node for e in status.voter_list.voters if e.node != old and (e.node, e.voter) not in working]
    if not absent:
        return "first run `polity join` on more machines, until `polity voters` shows that a voter may fail"
    return (
        f"first bring back {', '.join(absent)}. If that is the old name of a renamed node, run "
        f"`{shell_line(['polity', 'voters', 'remove', absent[0]])}` instead"
    )


def check_former_ledgers(machine: LocalMachine, name: str) -> None:
    """Raise FoundingRefused if `polity init` would start a cluster that this node refuses to bootstrap."""
    formers = [former for former in find_former_ledgers(machine.settings, name) if former.prevents_bootstrap]
    if not formers or machine.voter_list(name) is not None or _may_have_cluster(machine):
        return
    files = " ".join(f"{shell_word(former.path)}*" for former in formers)
    folder = shell_word(f"{os.path.normpath(machine.settings.state_dir)}.old.XXXX")
    old = formers[0].node
    raise FoundingRefused(
        f"refusing to start a new cluster as {name}: {describe_former(formers[0])}; nothing was changed",
        hint=f"to get that cluster back, use the old name ({shell_option('--name', old)}), but never on a "
        "copy. If it is still running, use `polity join` instead. To start again, and lose all roles, pauses "
        "and records of finished jobs, move the old ledgers away on each reused machine, and repeat this "
        f"command. Here, run `mv {files} $(mktemp -d {folder})`",
    )


def _may_have_cluster(machine: LocalMachine) -> bool:
    """Return whether other voters may have a cluster, or without any, whether this node is already set up."""
    others = machine.serf.others if machine.serf else ()
    namespace = machine.settings.namespace
    if not any(m.tags.get(namespace) == VOTER_TAG and m.status != MemberStatus.LEFT for m in others):
        return machine.voter_file in machine.config.sources
    try:
        with open_session(machine.settings) as session:
            session.voter_list(deadline=Deadline(_ASK_S))
    except PolityError as error:
        return not isinstance(error, NotFounded)
    return True
