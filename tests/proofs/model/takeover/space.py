"""Checks five promises in every state of a case:

T1  no two commands run at once
T2  no run takes over a role that a user has given to a node, or that a run keeps
T3  no run takes over a role while the command of a slot runs, if a poll takes less than a tick
T4  if all other runs and one voter die, a run starts its command within the longest lease, unless T2 forbids
it
T5  that run starts no later if all voters record what is left of their leases, and reboot
"""

from collections.abc import Iterator
from math import inf

from tests.proofs.checkers.operation import Violation
from tests.proofs.model.search import Path, Result, Search, explore
from tests.proofs.model.takeover.rules import TAKES_OVER, VACANT, Case, Phase, Rules, Run, Voter, World

_MOST_STEPS = 40
"""A run that needs more steps and ticks than this to start its command goes round in circles."""


class TakeoverSpace:
    def __init__(self, case: Case) -> None:
        self._case = case
        self._rules = Rules(case)
        self._survivors: set[World] = set()

    def start(self) -> World:
        return self._rules.start()

    def steps(self, world: World) -> Iterator[tuple[tuple[int | None, str], World]]:
        rules = self._rules
        for who in range(len(world.runs)):
            for what, after in (*rules.progress(world, who), *rules.setbacks(world, who)):
                if what is TAKES_OVER:
                    self._check_take_over(world, who)
                yield (who, what), _sorted(after)
        for what, after in rules.incidents(world):
            yield (None, what), _sorted(after)
        yield (None, "a tick passes"), _sorted(rules.tick(world))

    def check(self, world: World) -> None:
        if sum(run.runs_for > 0 for run in world.runs) > 1:
            raise Violation("T1: two commands run at once")
        role = world.role
        if 0 < role.term < self._case.terms and (role.is_marked or role.holder == VACANT):
            for who, run in enumerate(world.runs):
                if run.phase <= Phase.TAKING:
                    self._check_survivor(world, who)

    def check_reached(self, search: Search) -> None:
        search.lone_runs = len(self._survivors)

    def describe(self, path: Path) -> tuple[str, ...]:
        steps = [step for _, step in path if step is not None]
        return tuple(what if who is None else f"run {who} {what}" for who, what in steps)

    def rename(self, text: str) -> str:
        return text

    def _check_take_over(self, world: World, who: int) -> None:
        if not world.role.is_marked:
            violation = Violation("T2: a run takes over a role that needs no lease")
        elif self._case.slots and world.runs[world.role.holder].runs_for:
            violation = Violation("T3: a run takes over a role while the command of a slot runs")
        else:
            return
        violation.step = who, TAKES_OVER
        raise violation

    def _check_survivor(self, world: World, who: int) -> None:
        runs = tuple(run if each == who else Run(Phase.OVER) for each, run in enumerate(world.runs))
        voters = tuple(sorted(Voter(*voter[:-1], voter.answered & 1 << who) for voter in world.voters))
        alone = World(world.role, runs, voters, may_change=0)
        if alone not in self._survivors:
            self._survivors.add(alone)
            for silent in range(3):
                ticks = self._ticks_to_start(alone, who, silent)
                if ticks > max(self._case.leases):
                    raise Violation(f"T4: if all other runs die now, run {who} does not start in time")
                if self._case.ages and self._ticks_to_start(self._rebooted(alone), who, silent) > ticks:
                    raise Violation(f"T5: if all voters reboot now, run {who} starts later")

    def _rebooted(self, world: World) -> World:
        return world._replace(voters=tuple(self._rules.rebooted(self._rules.aged(it)) for it in world.voters))

    def _ticks_to_start(self, world: World, who: int, silent: int) -> float:
        """When the run starts if only its waiting takes time. After each wait it polls anew."""
        rules, ticks = self._rules, 0
        for _ in range(_MOST_STEPS):
            run = world.runs[who]
            if run.runs_for:
                return ticks
            if step := next(rules.progress(world, who, silent), None):
                world = step[1]
                continue
            if run.phase is Phase.POLLING:
                _, world = next(rules.setbacks(world, who))
                if run.term != world.role.term:
                    continue  # the ledger of its node shows the new term at once
            world, ticks = rules.tick(world), ticks + 1
        return inf


def _sorted(world: World) -> World:
    role, runs, voters, may_change = world
    return World(role, runs, tuple(sorted(voters)), may_change)


def check(case: Case) -> Result:
    """Explore a case. One with a bug records the way to each state, since it is expected to need one."""
    traced = case.bug is not None
    result = explore(TakeoverSpace(case), traced=traced, pack=_itself)
    if result.violation and not traced:
        return explore(TakeoverSpace(case), traced=True, pack=_itself)
    return result


def _itself(world: World) -> World:
    return world
