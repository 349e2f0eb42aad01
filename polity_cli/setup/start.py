"""Starts a node after its files have been written, and waits until it is ready."""

import re
from contextlib import suppress

from polity_cli.core.transport.endpoint import tag_name
from polity_cli.errors import SerfRequestError
from polity_cli.serf.client import SerfClient
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.admission import name_taken
from polity_cli.setup.files import SetupChanges
from polity_cli.setup.machine import LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.setup.readiness import BootstrapProgress, NodeReadiness
from polity_cli.setup.scout import scout_name
from polity_cli.setup.services import Steps
from polity_cli.system.systemd import systemctl

_LOG_S = 0.5
"""Serf sends its recent log immediately, so a pause of this length marks the end of it."""


def start_node(
    machine: LocalMachine,
    node: NodeSetup,
    changes: SetupChanges,
    steps: Steps,
    seed: GossipAddress | None,
    ready: NodeReadiness,
) -> tuple[BootstrapProgress, list[str]]:
    """Start the node, and return the bootstrap progress and any warnings. Raises PolityError."""
    for args in steps.serf:
        systemctl(*args)
    with ready.connect() as serf:
        _set_tags(serf, machine, node, changes)
        try:
            # Do this first. If the node name is a duplicate, Serf exits within seconds, and its log can no
            # longer be read.
            _join_other_nodes(serf, machine, node, seed, ready, has_restarted=bool(steps.serf))
        finally:
            for args in steps.agent:
                systemctl(*args)
        if node.votes:
            ready.await_voter(serf)
        progress = ready.await_bootstrap()
        return progress, ready.warnings(serf) if node.has_agent else []


def _join_other_nodes(
    serf: SerfClient,
    machine: LocalMachine,
    node: NodeSetup,
    seed: GossipAddress | None,
    ready: NodeReadiness,
    *,
    has_restarted: bool,
) -> None:
    if seed is not None:
        ready.join(serf, [str(seed)])
        if has_restarted:
            _check_no_name_conflict(serf, node)
        with suppress(SerfRequestError):  # Serf reports a slow broadcast as an error
            serf.force_leave(scout_name(seed), prune=True)
    elif machine.peers:  # a restart forgets the nodes that the operator has joined by hand
        ready.join(serf, [str(GossipAddress(peer.addr, peer.port)) for peer in machine.peers[:3]])


def _check_no_name_conflict(serf: SerfClient, node: NodeSetup) -> None:
    """Raise BadInput if Serf has logged a name conflict.

    This catches two nodes with the same name that joined in the same second, and both found the name free.
    """
    log = serf.monitor("err")
    while (line := log.next(_LOG_S)) is not None:
        if match := re.search(r"Node name conflicts with another node at (\S+):\d+", line):
            raise name_taken(node, match[1])


def _set_tags(serf: SerfClient, machine: LocalMachine, node: NodeSetup, changes: SetupChanges) -> None:
    """Set polity's tags, and restore the tags that a restart has dropped."""
    former = dict(machine.serf.me.tags) if machine.serf else {}
    former.pop(tag_name(changes.settings.namespace), None)  # the agent publishes its own
    current = next(member.tags for member in serf.members() if member.name == node.name)
    wanted = former | current | changes.tags
    removed = [name for name, value in changes.tags.items() if not value]
    added = {
        name: value for name, value in wanted.items() if name not in removed and current.get(name) != value
    }
    if added or current.keys() & removed:
        serf.tags(added, delete=removed)
