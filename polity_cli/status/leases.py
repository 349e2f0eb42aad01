"""Reads the leases and queues of all roles with one query, where this node's ledger does not have them."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.client.waiters import has_voting_ledger, unfit_nodes, waiting_nodes
from polity_cli.consensus.lease_list import may_be_cut
from polity_cli.consensus.places import KEY_LENGTH, in_serving_order, is_place, key_of, unfit_queue
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from polity_cli.wire.codec import RESPONSE_BYTES

_FEW_ROLES = 10
"""Up to this many held roles, queries for each are quick too, and voters of all versions answer those."""
_LIST_S = 1.0
"""Agents answer within milliseconds, but those of earlier versions never."""


class Leases(NamedTuple):
    """The roles whose holders have a running lease, and the nodes that stand by for each role.

    A role that is not `running` may have a lease all the same. `waiting` is None unless it is complete,
    and `unfit` with it.
    """

    running: Collection[str] = ()
    waiting: Mapping[str, list[str]] | None = None
    unfit: Mapping[str, Mapping[str, str]] = {}


def read_leases(session: Session, tenures: Mapping[str, Tenure]) -> Leases:
    """Return what one list of all leases shows, or nothing if other ways are as quick.

    Asks only through an agent, because an answer by Serf has room for few leases.
    """
    deadline = Deadline(_LIST_S)
    is_few = sum(not tenure.is_vacant for tenure in tenures.values()) <= _FEW_ROLES
    if is_few or not session.has_agent or has_voting_ledger(session, deadline):
        return Leases()
    try:
        lists = session.list_leases(deadline)
    except NoQuorum:
        return Leases()
    terms = {(lease.role, lease.term) for leases in lists for lease in leases}
    running = {role for role, tenure in tenures.items() if (role, tenure.term) in terms}
    if may_be_cut(lists[0], RESPONSE_BYTES):
        return Leases(running)
    places = defaultdict(list)
    for lease in lists[0]:
        if is_place(lease.role):
            places[lease.role[:KEY_LENGTH]].append((lease.role, lease.node, lease.term))
    queues = {
        key: waiting_nodes(in_serving_order(found), session.last_members) for key, found in places.items()
    }
    unfit = {
        role: unfit_nodes(in_serving_order(places[key]), session.last_members)
        for role in tenures
        if (key := key_of(unfit_queue(role))) in places
    }
    return Leases(running, {role: queues.get(key_of(role), []) for role in tenures}, unfit)
