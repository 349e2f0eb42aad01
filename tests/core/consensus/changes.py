"""Clusters with many roles, and ways to interrupt a change of their voter list or count its messages."""

from collections import Counter

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.voter import handler
from tests.proofs.simulator.calls import Died, ask, holds
from tests.proofs.simulator.cluster import Cluster, bootstrapped, node_names, voter_set
from tests.proofs.simulator.voter_lists import FIVE, THREE, first_voter_list


def die_after(cluster: Cluster, messages: int) -> None:
    """Raise Died after this many messages."""
    left = messages

    def on_ask(message: m.Query) -> None:
        nonlocal left
        if left == 0:
            cluster.on_ask = lambda message: None
            raise Died
        left -= 1

    cluster.on_ask = on_ask


def kinds(cluster: Cluster) -> dict[str, int]:
    """How many messages of each kind went out."""
    return Counter(type(message).__name__ for message in cluster.sent)


OTHERS = voter_set(4, 5, 6)


def with_roles(count, *, voters=3):
    """Six nodes, of which the first ones vote, and n1 holds so many roles."""
    cluster, record = bootstrapped(voters, 6)
    held = Tenure(1, "n1", b"claim--1", b"")
    ballot = ZERO.fast
    roles = [f"customer {number:04}" for number in range(count)]
    for node in node_names(voters):
        for role in roles:
            message = m.Announce(record.polity, 1, role, ballot, held)
            handler.handle(cluster.ledger(node), message)
    return cluster, record, roles


def carries(cluster):
    """How many messages of each kind were sent about roles."""
    return Counter(
        type(message).__name__
        for message in cluster.sent
        if isinstance(message, m.PrepareMany | m.AcceptMany) or getattr(message, "role", "")
    )


def is_carried(cluster, outcome, roles):
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    cluster.kill("n1", "n2", "n3")
    for role in roles[:: max(1, len(roles) // 7)]:
        assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n4", role)) == ("n1", 1)


GROWING = Reconfiguration(first_voter_list(THREE), FIVE.voter_set, b"claim--1", "n0", frozenset())
"""The state of a change from three voters to five, before its first message."""
