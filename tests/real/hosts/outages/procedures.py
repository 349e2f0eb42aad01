"""The manual's procedures of several commands. Each chooses its next action by what is seen then."""

import random
from collections.abc import Callable, Iterator

from tests.real.hosts.outages.data_procedures import DataProcedures, database_node
from tests.real.hosts.outages.draws import draw_manner, draw_step, service_add, supervisor_of
from tests.real.hosts.outages.failing_changes import FailingChanges, changeable_roles
from tests.real.hosts.outages.steps import (
    SHORT_TIMEOUT_S,
    TIMEOUT_S,
    Action,
    Step,
    polity,
    set_up_again,
    shell,
)
from tests.real.hosts.outages.view import NODES, OTHER_NAME, SERF_PORT, UNITS, Line, View, serf_address

_TIMEOUT = f"--timeout={TIMEOUT_S}"


def draw_steps(rng: random.Random, see: Callable[[], View]) -> Iterator[Step]:
    """Yields one step, or those of a procedure."""
    if rng.random() < 0.13 and see().can_lose_a_voter and database_node(see()):
        data = DataProcedures(rng, see)
        (procedure,) = rng.choices(
            [data.long_job, data.cold_backup, data.restore, data.full_disk], [4, 2, 2, 2]
        )
        for action in procedure():
            yield Step((action,))
        return
    if rng.random() < 0.1 and changeable_roles(see()):
        changes = FailingChanges(rng, see)
        for action in rng.choice([changes.adoption, changes.change])():
            yield Step((action,))
        return
    if rng.random() < 0.93 or not see().can_lose_a_voter:
        yield draw_step(rng, see())
        return
    procedures = Procedures(rng, see)
    choices = [procedures.rename, procedures.change_mounts, procedures.change_address, procedures.rescue]
    (procedure,) = rng.choices(choices, [4, 3, 2, 1])
    for action in procedure():
        step = draw_manner(rng, see(), action, favourite="vip")
        is_unrelated = action.role and step.actions[-1].role == "vip"
        yield step if is_unrelated else step._replace(actions=(action,))


class Procedures:
    def __init__(self, rng: random.Random, see: Callable[[], View]) -> None:
        self._rng = rng
        self._see = see

    def rename(self) -> Iterator[Action]:
        """See "Changing a service" in docs/guides/services.md. The first line comes too early."""
        old = max(OTHER_NAME, key=lambda role: len(self._see().having(role)))
        new = OTHER_NAME[old]
        if line := self._line_of(old):
            yield self._add(self._rng.choice(self._see().having(old)), old, new, line)
            yield from self._change_under_pause(old, new, line)
            yield self._command("forget", old)

    def change_mounts(self) -> Iterator[Action]:
        if line := self._line_of("db"):
            units = next(units for units in UNITS["db"] if units != line.units)
            yield from self._change_under_pause("db", "db", line._replace(units=units))

    def change_address(self) -> Iterator[Action]:
        """Gives a drained node another address, and changes that back."""
        node = self._rng.choice(NODES)
        addresses = [f"--address={serf_address(node, port)}" for port in (SERF_PORT + 1, SERF_PORT)]
        if self._see().marked("drained"):
            return
        yield polity("drain", node, "--force", _TIMEOUT, target=node)
        if node in self._see().marked("drained") and not self._see().machines[node].running:
            for option in addresses:
                yield set_up_again(node, option, _TIMEOUT)
        yield polity("undrain", node, _TIMEOUT, target=node)

    def rescue(self) -> Iterator[Action]:
        """See "When a majority is lost" in nodes.md. A second survivor can only be no voter."""
        survivor, *lost = self._rng.sample(NODES, len(NODES))
        others = [lost.pop()] if self._rng.random() < 0.6 else []
        for node in others:
            yield set_up_again(node, "--no-vote", _TIMEOUT)
            yield polity("voters remove", survivor, node, _TIMEOUT, target=node)
        for node in lost:
            yield Action("destroy", node)
        yield polity("voters rescue --show", survivor)
        for node in others:
            yield from self._stop_pinned(node)
        yield shell("await leases", survivor, "sleep 25")
        yield polity("voters rescue", survivor, "--i-know-that-decisions-may-be-lost")
        for node in others:
            if self._see().marked("pinned"):  # the survivor has renewed its leases until now
                yield shell("await leases", node, "sleep 25")
            yield polity("dissolve --yes", node, _TIMEOUT)
            yield polity("voters sync", survivor, _TIMEOUT)
        yield from self._recall_from(lost, survivor)
        for node in lost:
            yield Action("boot", node)
        for node in others:
            yield set_up_again(node, "--vote", _TIMEOUT)
        yield polity("voters sync", survivor, _TIMEOUT)
        yield polity("voters rule", survivor, "--min-votes=2", _TIMEOUT)
        yield shell("move record", survivor, "mv /var/lib/polity/*.rescue-*.json /var/")

    def _stop_pinned(self, node: str) -> Iterator[Action]:
        for role in self._see().marked("pinned"):
            if node in self._see().holders(role):
                yield shell("kill supervisor", node, f"systemctl restart {supervisor_of(role)}", role=role)

    def _recall_from(self, lost: list[str], survivor: str) -> Iterator[Action]:
        for row in self._see().rows:
            role = row["role"]
            seats = [role, f"{role}#2"][: row.get("seats", 1)]
            for node in sorted(set(row.get("holders", ())).intersection(lost)):
                if role in self._see().marked("pinned"):
                    yield polity("unpin", survivor, role, f"--timeout={SHORT_TIMEOUT_S}", role=role)
                for seat in seats:
                    yield polity("recall", survivor, seat, f"--holder={node}", _TIMEOUT, role=role)

    def _change_under_pause(self, old: str, new: str, line: Line) -> Iterator[Action]:
        yield self._command("pause", old)
        if old not in self._see().marked("paused"):
            return
        nodes = self._see().having(old)
        for node in self._rng.sample(nodes, len(nodes)):
            yield self._add(node, old, new, line)
        yield self._command("resume", old)

    def _line_of(self, role: str) -> Line | None:
        """None if the role is not added, or if one of its units runs untied."""
        machines = self._see().machines.values()
        if any(machine.loose.intersection(UNITS[role][0]) for machine in machines):
            return None
        return next((machine.services[role] for machine in machines if role in machine.services), None)

    def _add(self, node: str, old: str, new: str, line: Line) -> Action:
        action = service_add(self._see(), node, new, line, _TIMEOUT)
        return action if old == new else action._replace(target=old)

    def _command(self, verb: str, role: str) -> Action:
        return polity(verb, self._rng.choice(NODES), role, _TIMEOUT, role=role)
