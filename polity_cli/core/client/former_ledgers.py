"""Finds the ledgers that this machine has used under other node names.

Serf names a node after its host by default, so a new host name gives the node a new, empty ledger. If that
happens to most voters, their cluster seems to be lost or never to have existed, although every vote is still
on disk.
"""

from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.local import stored_voter_list
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings, namespace_option
from polity_cli.core.transport import questions
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.served_serf import is_connected
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger_files import ledgers_in
from polity_cli.core.voter.machine_marks import Marks, current_marks, is_same_host_name, read_marks
from polity_cli.errors import FoundingRefused, LedgerError
from polity_cli.system.clock import Deadline
from polity_cli.system.disks import is_on_network

_TOPIC = "former ledgers"


class FormerLedger(NamedTuple):
    """The ledger of another node name, which is on this machine and is not known to be in use."""

    node: str
    path: str
    prevents_bootstrap: bool
    """Whether it has a voter list, and its node was named after this machine's host name at the time.

    The current names do not matter, or restoring the host name would allow a bootstrap until Serf restarts.
    """


def former_ledgers(session: Session) -> list[FormerLedger]:
    """Return this machine's former ledgers. Another user cannot see them, and asks the local agent."""
    if session.ledger_reader.fault is not None:  # the disk may hang
        return []
    found = find_former_ledgers(session.connections.settings, session.node)
    if found or session.ledger is not None or not session.has_agent:
        return found
    request = questions.question(_TOPIC, {})
    for _, answer in questions.ask(
        session.connections.agent, dict, [session.node], request, Deadline(ANSWER_S)
    ):
        with suppress(KeyError, TypeError, ValueError):
            return [
                FormerLedger(str(node), str(path), flag is True) for node, path, flag in answer["ledgers"]
            ]
    return []


def former_ledger_topics(settings: Settings, node: str) -> dict[str, questions.Topic]:
    """Return the topic with which the agent answers `former_ledgers`."""

    def answer(request: questions.Body) -> questions.Body:
        return {"ledgers": find_former_ledgers(settings, node)}

    return {_TOPIC: questions.Topic(answer, reads_disk=True, is_shared=True)}


def renamed_host_error(session: Session) -> FoundingRefused | None:
    """Return the error for an automatic bootstrap, if this machine was in a cluster under another name."""
    for former in former_ledgers(session):
        if former.prevents_bootstrap:
            return FoundingRefused(
                f"refusing to bootstrap a new cluster: this node is called {session.node}, but "
                f"{describe_former(former)}",
                hint="if that cluster is still running, connect Serf to it. Otherwise restore the old name "
                "on each renamed node (Serf's node_name, or without one the host name), and restart Serf. "
                f"Never give a copy of {former.node} that name. To start again instead, and lose all roles, "
                "pauses and records of finished jobs, run "
                f"`polity found{namespace_option(session.namespace)}`",
            )
    return None


def describe_former(former: FormerLedger) -> str:
    """Describe a ledger that prevents a bootstrap. A copy can have all identifiers of its original."""
    return (
        f"this machine was {former.node} before, or is a copy of it, and the unused ledger (record of votes) "
        f"{former.path} belongs to a cluster"
    )


def restore_name_advice(session: Session, voters: Collection[str] | None) -> str | None:
    """Return the advice that replaces a rescue, if this machine has the ledger of a silent voter.

    `voters` are the nodes on the voter list, or None if they are unknown.
    """
    for former in former_ledgers(session):
        if (voters is None or former.node in voters) and former.node not in session.voters.voter_ids:
            return (
                f"check whether they were only renamed: this machine still has the ledger of {former.node}, "
                f"{former.path}. To get that vote back, restore the node's old name, and restart Serf"
            )
    return None


def find_former_ledgers(settings: Settings, node: str) -> list[FormerLedger]:
    """Search the state directory. The ledgers that a clone has inherited do not count."""
    try:
        ledgers = ledgers_in(settings.state_dir, settings.namespace)
    except LedgerError:
        return []
    now = current_marks()
    is_shared = is_on_network(settings.state_dir)
    found = []
    for name, path in ledgers.items():
        identity = Identity(settings.state_dir, settings.namespace, name)
        old = read_marks(identity.path)
        if name == node or old is None or identity.copy_error() or is_connected(settings, name):
            continue
        has_same_id = bool(now.machine_id) and old.machine_id == now.machine_id
        # Clones can share a machine ID, and opening the ledger of another machine damages it.
        if is_shared and not (has_same_id and _has_same_host_or_interface(old, now)):
            continue
        # An agent that runs while its host is renamed updates `old.host`.
        was_host_name = is_same_host_name(name, old.host) or is_same_host_name(name, old.first_host)
        is_renamed = has_same_id and was_host_name
        found.append(FormerLedger(name, path, is_renamed and stored_voter_list(path, name) is not None))
    return found


def _has_same_host_or_interface(old: Marks, now: Marks) -> bool:
    has_same_host = bool(now.host) and is_same_host_name(old.host, now.host)
    return has_same_host or not set(old.cards.split()).isdisjoint(now.cards.split())
