"""Sequences of steps that adopt or change a running service, with an added unit that fails once."""

import random
from collections.abc import Callable, Iterator

from tests.real.hosts.outages.draws import service_add
from tests.real.hosts.outages.steps import SHORT_TIMEOUT_S, TIMEOUT_S, Action, polity, shell
from tests.real.hosts.outages.view import EXTRA, NODES, Line, View
from tests.real.hosts.outages.workload import EARLY, FAILURE_FLAG, LATE


class FailingChanges:
    """Each method yields actions. There must be at least one role in `changeable_roles`."""

    def __init__(self, rng: random.Random, see: Callable[[], View]) -> None:
        self._rng = rng
        self._see = see
        self._role = rng.choice(changeable_roles(see()))
        self._node = see().holder(self._role)
        self._line = see().machines[self._node].services[self._role]

    def change(self) -> Iterator[Action]:
        """Append the unit, and then return to the definition that works."""
        node = self._node
        moment = self._rng.choice([EARLY, LATE])
        line = self._line._replace(units=(*self._line.units, EXTRA))
        yield shell("plan failure", node, f"printf {moment} >{FAILURE_FLAG}")
        yield self._add(node, line, SHORT_TIMEOUT_S if moment == LATE else TIMEOUT_S)
        if self._see().machines[node].planned_failure:  # the command was refused
            yield shell("repair", node, f"rm {FAILURE_FLAG}")
        yield self._add(node, self._line)

    def adoption(self) -> Iterator[Action]:
        """Leave the service running without polity, adopt it together with the unit, and add a standby."""
        role = self._role
        others = [node for node in NODES if node != self._node]
        for node in others:
            if node in self._see().having(role):
                yield polity("service remove", node, role, role=role)
        yield polity("service remove", self._node, role, "--keep-running", role=role)
        yield from self.change()
        standby = self._rng.choice(others)
        if self._see().having(role) and not self._line.members & self._see().machines[standby].managed:
            yield self._add(standby, self._line)

    def _add(self, node: str, line: Line, timeout_s: float = TIMEOUT_S) -> Action:
        return service_add(self._see(), node, self._role, line, f"--timeout={timeout_s}")


def changeable_roles(view: View) -> list[str]:
    """Return the roles that are running normally, while no unit is broken."""
    if not view.can_lose_a_voter or any(it.broken or EXTRA in it.managed for it in view.machines.values()):
        return []
    roles = []
    for role in ("web", "db"):
        is_in_maintenance = role in view.marked("pinned") or view.holder(role) in view.marked("drained")
        if view.runs(role) and view.row(role).get("is_up") and not is_in_maintenance:
            roles.append(role)
    return roles
