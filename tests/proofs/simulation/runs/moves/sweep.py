"""Chooses the faults for a scenario, and collects the violations that they cause."""

from itertools import product
from math import inf

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.moves.clusters import Outage, play
from tests.proofs.simulation.runs.moves.scenarios import NODES, SCENARIOS

_DOWN_S = (inf, 2.0, 20.0)
"""A node dies, reboots before Serf notices, or reboots after its leases have expired."""


def all_outages(steps):
    return [Outage(*fields) for fields in product(range(len(steps)), NODES, _DOWN_S)]


def violations(name, outages):
    """Yields a line for each outage that violates a claim, with the arguments that replay it."""
    for outage in outages:
        try:
            play(SCENARIOS[name], outage)
        except Violation as violation:
            yield f"{name} --replay {outage.step} {outage.node} {outage.down_s}: {violation}"
