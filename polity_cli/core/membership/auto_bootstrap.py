"""Bootstraps a cluster without `polity found`, but never beside a node that belongs to one."""

from collections.abc import Callable, Collection
from contextlib import suppress

from polity_cli.core.client.former_ledgers import renamed_host_error, restore_name_advice
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.bootstrap import bootstrap_cluster, expected_voters, future_voters, has_plan
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.operations.existing_cluster import ExistingCluster, find_existing_cluster, join_cluster
from polity_cli.core.operations.starting_agents import MIN_VOTERS
from polity_cli.core.transport.port import Node
from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline


class SecondClusterRefused(FoundingRefused):
    """A bootstrap was refused, because `nodes` belong to a cluster."""

    nodes: tuple[str, ...] = ()


def bootstrap_or_join(
    session: Session,
    *,
    deadline: Deadline,
    give_way: Callable[[], None] = lambda: None,
) -> tuple[VoterList, bool]:
    """Like `bootstrap_cluster`, but first look for a cluster that a non-voter knows.

    `give_way` is called once the voters' tags have arrived, and so show whether another node should
    bootstrap. It may wait for that node, or raise an error.

    A renamed host only joins, because the cluster that it belonged to may still exist under the old names.
    """
    if refusal := renamed_host_error(session):
        with suppress(SecondClusterRefused):
            if known := known_record(session) or _join_existing(session, deadline):
                return known, False
        raise refusal

    def existing() -> VoterList | None:
        give_way()
        return known_record(session) or _join_existing(session, deadline)

    return bootstrap_cluster(session, deadline=deadline, automatic=True, existing=existing)


def bootstrap_if_planned(session: Session, *, deadline: Deadline) -> VoterList | None:
    """Bootstrap the cluster if the voters that `polity init` expects have joined.

    Returns the voter list if this call created it, and otherwise None.
    """
    members = session.members()
    if not has_plan(members) or len(future_voters(members)) < max(expected_voters(members), MIN_VOTERS):
        return None
    voter_list, is_new = bootstrap_or_join(session, deadline=deadline)
    return voter_list if is_new else None


def are_expected_agents_up(members: Collection[Node]) -> bool:
    """Return whether as many future voters are alive as the highest --expect asks for."""
    return 0 < expected_voters(members) <= sum(node.is_live_voter for node in members)


def second_cluster_error(existing: ExistingCluster, session: Session | None = None) -> SecondClusterRefused:
    """Return the error for a bootstrap that would create a second cluster."""
    voters = [entry.node for entry in existing.record.voters] if existing.record else None
    remedy = (session and restore_name_advice(session, voters)) or "see `polity voters rescue --help`"
    error = SecondClusterRefused(
        f"a new cluster would be the second, because one is already known on {', '.join(existing.nodes)}",
        hint=f"the old voters may be partitioned; run `polity voters` on {existing.nodes[0]}. If they are "
        f"permanently gone, {remedy}. To start again instead, run `polity dissolve` there, and then "
        "`polity found` here",
    )
    error.nodes = existing.nodes
    return error


def _join_existing(session: Session, deadline: Deadline) -> VoterList | None:
    """Join the cluster that the non-voters know, and return its voter list. Raises FoundingRefused."""
    existing = find_existing_cluster(session, deadline)
    if existing is None:
        return None
    # Permanent voters do not follow a rescue, so they stay free for whatever their operator decides.
    if existing.record is None or not all(node.auto for node in future_voters(session.members())):
        raise second_cluster_error(existing, session)
    join_cluster(session, existing.record)
    return existing.record
