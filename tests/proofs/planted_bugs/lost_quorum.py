"""Injected bugs in the choice of the spares that an agent asks without a quorum."""

from dataclasses import dataclass
from typing import ClassVar

from polity_cli.agent.dialer import AgentDialer
from polity_cli.core.client import large_groups, presumed_spares, records
from polity_cli.core.client.connect import Dialer
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import lost_quorum


@dataclass(frozen=True)
class LostQuorum:
    """Runs `newer_voter_list` of `simulation/lost_quorum.py`."""

    breaks: str
    size: int = 20
    name: ClassVar = "lost quorum"

    def run(self, *, with_trace=True):
        try:
            lost_quorum.simulate(lost_quorum.newer_voter_list, self.size)
        except Violation as violation:
            return Finding("one scenario", str(violation))
        return Finding("one scenario")


@bug(LostQuorum("LQ1"))
def the_sample_of_spares_never_changes(patch):
    patch.setattr(records, "sample_of", lambda spares, start: large_groups.sample_of(spares, 0))


@bug(LostQuorum("LQ2"))
def an_idle_agent_asks_all_spares(patch):
    patch.setattr(AgentDialer, "samples_spares", False)


@bug(LostQuorum("LQ3"))
def a_command_asks_only_a_sample_of_spares(patch):
    patch.setattr(Dialer, "samples_spares", True)


@bug(LostQuorum("LQ3", size=10))
def a_small_group_asks_only_a_sample_of_spares(patch):
    patch.setattr(presumed_spares, "is_large_cluster", lambda members: True)
