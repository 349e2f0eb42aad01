"""Checks two promises in every state of a case:

B1  the successor's wait is not over while the holder's command may run
B2  no process of this version shows more than one lease, if such processes made the lists of all changes
"""

from collections.abc import Iterator

from tests.proofs.checkers.operation import Violation
from tests.proofs.model.heartbeats.rules import LEASE, Case, Rules, World
from tests.proofs.model.search import Path, Result, Search, explore


class HeartbeatSpace:
    def __init__(self, case: Case) -> None:
        self._rules = Rules(case)
        self._are_voters_alike = len(set(case.voter_sets)) == 1 and set(case.voter_sets[0]) <= set(
            case.agents
        )

    def start(self) -> World:
        return self._rules.start()

    def steps(self, world: World) -> Iterator[tuple[str, World]]:
        for what, after in self._rules.steps(world):
            may_run = after.runs_for or after.attempt or not after.is_taken
            if may_run and after != world:
                yield what, after

    def key(self, world: World) -> object:
        if world.stray and all(voter.epoch % 2 for voter in world.voters):
            world = world._replace(stray=0)  # every voter refuses that message now
        return (tuple(sorted(world.voters)), *world[1:]) if self._are_voters_alike else world

    def check(self, world: World) -> None:
        rules = self._rules
        may_start = world.is_taken and not world.waits_for
        if world.runs_for and may_start and rules.is_quorum(world, world.asked_in, "has_answered"):
            raise Violation("B1: two commands run at once")
        if any(max(rules.shown(voter)) > LEASE for voter in world.voters):
            raise Violation("B2: a voter shows more than one lease")

    def check_reached(self, search: Search) -> None:
        pass

    def describe(self, path: Path) -> tuple[str, ...]:
        return tuple(step for _, step in path if step is not None)

    def rename(self, text: str) -> str:
        return text


def check(case: Case) -> Result:
    """Explore a case. One with a bug records the way to each state, since it is expected to need one."""
    space, traced = HeartbeatSpace(case), case.bug is not None
    result = explore(space, traced=traced, pack=space.key)
    return explore(space, traced=True, pack=space.key) if result.violation and not traced else result
