"""Checks whether this machine can join a cluster, and finds the key to use. It changes nothing locally."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from polity_cli.core.transport.serf_queries import VOTER_TAG, expect_tag
from polity_cli.errors import BadInput, NotFounded, TwoPolities
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Member
from polity_cli.setup import scout
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.keys import configured_keys, stored_keys
from polity_cli.setup.machine import LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.system.interfaces import is_local


class JoinAdmission(NamedTuple):
    """The keys and members of the cluster to join. `keys` is empty if it does not use encryption."""

    keys: list[str]
    members: Sequence[Member]


def current_keys(machine: LocalMachine) -> list[str]:
    """Return this node's encryption keys, including those left by an interrupted setup."""
    return configured_keys(machine.config) or (
        [] if machine.is_foreign else stored_keys(machine.paths.keyring)
    )


def admit(
    machine: LocalMachine,
    node: NodeSetup,
    seed: GossipAddress,
    given: list[str] | None,
    ask: Callable[[], list[str]],
) -> JoinAdmission:
    """Find the key for the cluster at `seed`, and check that this node can join it.

    The node's current keys are tried first, followed by the `given` keys or, without those, the result of
    `ask`. Raises BadInput, SerfError and Unfit.
    """
    if is_local(seed.host) and seed.port == node.address.port:
        raise BadInput(
            f"{seed.short} is this machine",
            hint="use the address of another node, or run `polity init` if this is the first node. If both "
            "nodes have this address, for example on a NAT interface, run `polity init` on the first one "
            "again with a different --address",
        )
    known = machine.serf.others if machine.serf else ()
    keys = current_keys(machine)
    if any((member.addr, member.port) == seed and member.status == MemberStatus.ALIVE for member in known):
        admission = JoinAdmission(keys, known)
    else:
        scout.check_port(seed)
        admission = _try_keys(machine, seed, keys, given, ask)
    _check_name(machine, node, admission.members)
    _check_cluster_id(machine, node, seed, admission)
    return admission


def _try_keys(
    machine: LocalMachine,
    seed: GossipAddress,
    keys: list[str],
    given: list[str] | None,
    ask: Callable[[], list[str]],
) -> JoinAdmission:
    def attempt(tried: list[str]) -> JoinAdmission:
        return JoinAdmission(tried, scout.members_at(seed, next(iter(tried), "")))

    if keys or machine.is_foreign:
        try:
            return attempt(keys)
        except scout.WrongKey as error:
            if machine.peers:
                error.hint = (
                    f"this node is already in another cluster, with {machine.peers[0].name}, so polity will "
                    "not replace its key"
                )
                raise
            foreign = machine.config.without(machine.node_file)
            if source := foreign.source_of("encrypt_key") or foreign.source_of("keyring_file"):
                error.hint = (
                    f"correct the key that is configured in {source}; polity does not overwrite your Serf "
                    "settings"
                )
                raise
    return attempt(ask() if given is None else given)


def _check_name(machine: LocalMachine, node: NodeSetup, members: Sequence[Member]) -> None:
    for member in members:
        is_this_node = (member.addr, member.port) == node.address or is_local(member.addr)
        if member.name == node.name and member.status == MemberStatus.ALIVE and not is_this_node:
            error = name_taken(node, member.addr)
            if machine.original is None and machine.config.text("node_name") == node.name:
                error.hint = "if this machine is a copy of that one, add --new-node and another --name"
            raise error


def name_taken(node: NodeSetup, host: str) -> BadInput:
    return BadInput(
        f"the name {node.name} is taken by the node at {host}", hint="give this node another name with --name"
    )


def _check_cluster_id(
    machine: LocalMachine, node: NodeSetup, seed: GossipAddress, admission: JoinAdmission
) -> None:
    namespace = machine.settings.namespace
    all_members = [*admission.members, *([machine.serf.me] if machine.serf else [])]
    if not any(m.tags.get(namespace) == VOTER_TAG or expect_tag(namespace) in m.tags for m in all_members):
        raise NotFounded(
            f"polity is not set up in the Serf cluster at {seed.short}", hint="run `polity init` there first"
        )
    if (voter_list := machine.voter_list(node.name)) is None:
        return
    theirs = {m.name for m in admission.members if m.tags.get(namespace) == VOTER_TAG} - {node.name}
    ours = {voter.node for voter in voter_list.voters} - {node.name}
    if admission.keys == current_keys(machine):
        is_same = not theirs or not theirs.isdisjoint(ours)
    else:  # one familiar name proves little: that node may be a new installation
        is_same = len(theirs & ours) >= max(1, min(voter_list.current.q, len(ours)))
    if not is_same:
        raise TwoPolities(
            f"{node.name} already belongs to a different cluster from the one at {seed.short}",
            hint="if the other node was reinstalled, run `polity join` there instead. To give up this "
            f"node's cluster and roles, stop polity and Serf, and move {machine.settings.state_dir} away",
        )
