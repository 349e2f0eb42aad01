"""Chooses the actions that bring all work back: end the faults and the maintenance, and follow the hints."""

import re
import shlex
from collections.abc import Iterator

from tests.real.hosts.outages.steps import Action, polity, set_up_again, shell
from tests.real.hosts.outages.view import JOBS, JOBS_WITH_DB, NODES, ROLES, View

_REMEDY = re.compile(r"`((?:systemctl start|polity (?:clear|recall|service reload|job run))\b[^`]*)`")


def remedies(view: View) -> Iterator[Action]:
    """Yields what might help now, the most urgent first."""
    yield from end_faults(view)
    yield from _end_maintenance(view)
    for problem in view.problems:
        yield from _follow_hint(problem, view)
    yield from _undo_stops(view)


def end_faults(view: View) -> Iterator[Action]:
    for node, machine in view.machines.items():
        if not machine.is_on:
            yield Action("boot", node)
        elif machine.is_cut:
            yield Action("reconnect", node)
        elif machine.broken:
            yield shell("repair", node, "rm /var/broken-*")
        elif "--no-vote" in machine.options:
            yield set_up_again(node, "--vote")


def _end_maintenance(view: View) -> Iterator[Action]:
    for node in view.marked("drained"):
        yield polity("undrain", node, target=node)
    for role in view.marked("pinned"):
        yield polity("unpin", NODES[0], role, role=role)
    for seat in view.marked("paused"):
        role = seat.partition("#")[0]
        yield polity("resume", NODES[0], role, role=role)


def _follow_hint(problem: dict, view: View) -> Iterator[Action]:
    """No contract has the verb "hint", so a hint may stop nothing, except by running a cold backup."""
    role = problem["role"]
    if role not in (*ROLES, *JOBS):
        return
    if view.is_blocked_by_removal(role) and "the service was removed from it" in problem["hint"]:
        yield polity("service unblock", NODES[0], role, "--yes", role=role)
    nodes = view.having(role)
    if not nodes:
        yield polity("forget", NODES[0], role, role=role)
    if role in JOBS_WITH_DB and problem["level"] == "error" and view.holder("db") not in nodes:
        yield from (polity("job remove", node, role, role=role) for node in nodes)
    if problem["kind"] == "missed" and "with the same --time-zone" in problem["hint"]:
        words = role, "--at=@yearly", "--lease=10", "--with=db", "--", "/usr/local/bin/work", role
        yield from (polity("job add", node, *words, role=role) for node in nodes)
    named = re.findall(r"\bon (db\d)", problem["hint"])
    for command in _REMEDY.findall(problem["hint"]):
        words = shlex.split(command)
        verb = "job run" if words[1] == "job" else "hint"
        for node in named or nodes or NODES:
            yield Action(verb, node, tuple(words), role)


def _undo_stops(view: View) -> Iterator[Action]:
    """After `systemctl stop` a node stays out. Beside another standby, status has no hint for that."""
    for role in filter(view.standbys, ROLES):
        for node in view.having(role):
            units = view.machines[node].services[role].units
            if units and node not in (*view.holders(role), *view.standbys(role)):
                yield Action("start", node, ("systemctl", "start", units[-1]), role, units[-1])
