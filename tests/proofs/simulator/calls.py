"""Short ways to run an operation on a `Cluster`, from a node and with the record that this node has."""

from functools import partial
from types import SimpleNamespace
from unittest import mock

from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus.operation import Order, Purpose
from polity_cli.core.operations.reconfigure import change_voter_list
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.raising import reconfiguration as raising
from tests.proofs.simulator.voter_lists import ROLE

TIMEOUT_S = 15.0
PATIENT_S = 60.0


class Died(Exception):
    """The process of the operation has ended. `Cluster.on_ask` may raise this."""


def operations(cluster, *, told=None, stop_at_s=float("inf"), **options):
    """A runner that adds what it does to the list `told`, and is asked to stop at a time."""
    watch = (lambda event: None) if told is None else told.append
    stop = SimpleNamespace(is_set=lambda: cluster.now_s >= stop_at_s)
    return cluster.broadcaster(watch=watch, stop=stop, **options)


def run(cluster, record, purpose, node="n1", role=ROLE, *, timeout_s=TIMEOUT_S, hint=False, by=None, **order):
    """Run an operation on a role, `by` this runner. With `hint` it gets the register of the node's voter."""
    local = cluster.ledger(node).register(role) if hint else None
    order = Order(purpose, role, node, cluster.rng.id(), **order)
    return run_operation(
        by or cluster.broadcaster(), order, record, local=local, deadline=Deadline(timeout_s)
    )


ask = partial(run, retry=True, timeout_s=PATIENT_S)


def elect(cluster, record, node="n1", **options):
    return run(cluster, record, Purpose.ELECT, node, **options)


def recall(cluster, record, node="n1", **options):
    return run(cluster, record, Purpose.RECALL, node, **options)


def who(cluster, record, node="n1", **options):
    return run(cluster, record, Purpose.QUERY, node, **options)


def alter(cluster, record, target, *, node="n1", timeout_s=PATIENT_S):
    """Change the voter list to the roll `target`, or finish the change under way."""
    return change_voter_list(
        cluster.broadcaster(),
        record,
        target,
        node=node,
        deadline=Deadline(timeout_s),
        retry=True,
    )


def alter_raising(*arguments, **options):
    """`alter`, by the coordinator of commit 290e780, which raises the horizon."""
    with mock.patch("polity_cli.core.operations.reconfigure.reconfiguration", raising):
        return alter(*arguments, **options)


def holds(outcome):
    assert outcome.tenure is not None, outcome
    return outcome.tenure.holder, outcome.tenure.term
