"""A service that calls Docker or Podman, as a member. `members/containers.py` deals with the engine."""

from collections.abc import Iterator
from functools import partial

from polity_cli.system.systemd import State, is_down
from polity_cli.units.definition import Definition
from polity_cli.units.members.containers import Container, ContainerWatch, Sighting
from polity_cli.units.members.kinds.interface import Roster
from polity_cli.units.members.kinds.service import ServiceKind
from polity_cli.units.members.sight import Sight
from polity_cli.units.members.stop_steps import StopSteps
from polity_cli.wire.ties import Effect, Flaw


class ContainerKind(ServiceKind):
    """If the unit's command does not tell which container it starts, only the rules of a service apply."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._watch = ContainerWatch()

    # Admission and inspection

    def revivals(self, state: State) -> Iterator[Flaw]:
        container = Container.of(state)
        if container and (revival := container.revival(state)):
            yield Flaw(Effect.UNGUARDED, *revival)

    def caveats(self, definition: Definition, state: State) -> Iterator[str]:
        if Container.of(state) is None:
            yield (
                f"polity cannot check the container of {self.name}, and relies on its ExecStop=. It checks a "
                "container that root starts by `run --name NAME` or `start NAME`"
            )
        yield from super().caveats(definition, state)

    def _can_be_undone(self, state: State) -> bool:
        return Container.of(state) is not None or super()._can_be_undone(state)

    def may_outlive_processes(self, state: State) -> bool:
        return True

    # Files

    def needed_by_supervisor(self, state: State) -> list[str]:
        container = Container.of(state)
        return ["docker.service"] if container and container.engine.endswith("docker") else []

    # At work

    def sight(self, members: Roster, state: State) -> Sight:
        sighting = self._watch.sight(state)
        if sighting is Sighting.ENDED:
            return Sight(lost=f"the container of {self.name} has ended")
        sight = super().sight(members, state)
        if sighting is Sighting.UNKNOWN and not sight.lost:
            return Sight(doubt=f"the engine does not tell whether the container of {self.name} runs")
        return sight

    def _end_outside_work(self, state: State) -> None:
        container = Container.of(state)
        if container and container.presence():
            container.end(kills=False)

    # The stop

    def presence(self, members: Roster, state: State, *, is_thorough: bool) -> str:
        if left := super().presence(members, state, is_thorough=is_thorough):
            return left
        container = Container.of(state)
        return container.presence() if container else ""

    def _force(self, members: Roster, state: State, steps: StopSteps) -> None:
        if container := Container.of(state):
            if steps.is_killed:
                steps.killed.add(self.name)
                steps.attempt(self.name, "engine kill", partial(container.end, kills=True))
            elif is_down(state):
                steps.attempt(self.name, "engine stop", partial(container.end, kills=False))
        super()._force(members, state, steps)
