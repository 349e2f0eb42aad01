"""Replaces the `only_if` command of elections, because a real process does not follow simulated time."""

from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.only_if import CheckFailed
from polity_cli.core.election import eligibility


class SimulatedOnlyIf:
    """Gives `role` a command on all nodes. It logs its node in `runs`, and calls `meanwhile`."""

    def __init__(self, patch, role):
        self.failing = set()
        self.runs = []
        self.meanwhile = lambda: None
        tables = {role: FailoverPolicy(role, only_if=("check",))}
        patch.setattr(Session, "failover_of", lambda _, name: tables.get(name))
        patch.setattr(eligibility, "check_eligible", self._run)

    def _run(self, policy, node, stop):
        self.runs.append(node)
        self.meanwhile()
        if node in self.failing:
            raise CheckFailed(f"{node} is not eligible")
