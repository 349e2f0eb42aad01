"""Tracks for how long each voter has been unable to vote. This module has no clock and does no I/O.

A voter is *unable* if Serf shows it as alive, but its agent does not answer or cannot use its ledger. A node
that has lost its vote while it was unable is *on probation*, until it has worked for `PROBATION_S`.

- Only observed time counts, so an observer that was suspended does not take two short faults for a long one.
- One good check ends a fault. One bad check, or an absence from Serf, restarts a probation.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from polity_cli.core.membership.policy import PROBATION_S, UNABLE_GRACE_S

CHECK_EVERY_S = UNABLE_GRACE_S / 8
"""A swap rests on many checks in a row, so that a few restarts or lost messages cannot cause one."""
_LONGEST_STEP_S = 2 * CHECK_EVERY_S
"""At most this much of the time between two checks counts. It allows for a check's own timeouts."""


class ObservedHealth(NamedTuple):
    """What one agent has seen of the other voters."""

    unable: Mapping[str, float] = frozendict()
    """For how many seconds each voter has been unable to vote."""
    probation: Mapping[str, float] = frozendict()
    """For how many seconds each node on probation has been working."""

    @property
    def overdue(self) -> frozenset[str]:
        """The voters that have been unable to vote for longer than a restart takes."""
        return frozenset(node for node, seconds in self.unable.items() if seconds >= UNABLE_GRACE_S)

    def on_probation(self, voters: Collection[str]) -> frozenset[str]:
        """Return the nodes on probation, given the current `voters`."""
        return frozenset(self.probation).union(self._replaced(voters))

    def _replaced(self, voters: Collection[str]) -> set[str]:
        """Return the nodes that were unable to vote, and have lost their votes since the latest check."""
        # A crashed machine can fail one check before Serf notices, and the rules for absences cover it.
        return {node for node, seconds in self.unable.items() if node not in voters and seconds > 0}

    def after_check(
        self,
        can_vote: Mapping[str, bool],
        *,
        voters: Collection[str],
        members: Collection[str],
        elapsed_s: float,
    ) -> ObservedHealth:
        """Return the state after another check. `can_vote` has the result for each node that was checked."""
        step_s = min(elapsed_s, _LONGEST_STEP_S)
        unable = {}
        for node in voters:
            if node in can_vote and not can_vote[node]:
                unable[node] = self.unable[node] + step_s if node in self.unable else 0.0

        probation = {}
        for node, seconds in self.probation.items():
            working_s = seconds + step_s if can_vote.get(node) else 0.0
            if node in members and working_s < PROBATION_S:
                probation[node] = working_s
        return ObservedHealth(unable, probation | dict.fromkeys(self._replaced(voters), 0.0))


NO_FINDINGS = ObservedHealth()
