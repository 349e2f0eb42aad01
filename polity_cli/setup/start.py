"""Starts a node whose files are written, and waits until it works."""

from contextlib import suppress

from polity_cli.errors import BadConfiguration, SerfRequestError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.setup.addresses import Address
from polity_cli.setup.files import Changes
from polity_cli.setup.machine import Machine
from polity_cli.setup.node import NodeSetup
from polity_cli.setup.readiness import Readiness, Standing
from polity_cli.setup.scout import scout_name
from polity_cli.setup.services import Steps
from polity_cli.system.systemd import systemctl
from polity_cli.transport.endpoint import tag_name


def start_node(
    machine: Machine, node: NodeSetup, changes: Changes, steps: Steps, seed: Address | None, ready: Readiness
) -> tuple[Standing, list[str]]:
    """Return the node's standing in the polity, and warnings. Raises PolityError."""
    for words in steps.serf:
        systemctl(*words)
    with ready.connect() as serf:
        _check_directory(machine, changes)
        _set_tags(serf, machine, node, changes)
        for words in steps.agent:
            systemctl(*words)
        if seed is not None:
            ready.join(serf, [str(seed)])
            with suppress(SerfRequestError):  # Serf reports a slow broadcast as an error
                serf.force_leave(scout_name(seed), prune=True)
        elif machine.peers:  # a restart forgets the nodes that the operator has joined by hand
            ready.join(serf, [str(Address(peer.addr, peer.port)) for peer in machine.peers[:3]])
        if node.votes:
            ready.await_voter(serf)
        standing = ready.await_polity()
        return standing, ready.warnings(serf) if node.has_agent else []


def _check_directory(machine: Machine, changes: Changes) -> None:
    """Only a running Serf shows which files it reads."""
    if machine.voter_file not in read_serf_config(changes.settings.rpc_addr).sources:
        raise BadConfiguration(
            f"Serf does not read {machine.config.directory}",
            hint=f"remove {machine.node_file} and {machine.voter_file}, and run this command again "
            "while Serf runs: polity then finds its configuration",
        )


def _set_tags(serf: SerfClient, machine: Machine, node: NodeSetup, changes: Changes) -> None:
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
