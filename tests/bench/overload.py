"""`scripts/bench overload-map` and `overload`: one cron line on all nodes, while the voters are slow.

The load is the number of nodes times a voter's time for one message. A few nodes with very slow voters
therefore stand for many nodes with slightly slow ones. They are the harder case, because a candidate's own
twenty messages take longer too.
"""

import sys
import time
from math import inf
from typing import NamedTuple

from tests.bench.fleet_job import run_slot
from tests.bench.nodes import VOTERS, await_calm, fleet, wait
from tests.proofs.simulation.cron_fleet import (
    ALL_SITUATIONS,
    DEAD_HOLDER,
    EXPIRED_LEASE,
    IDLE_HOLDER,
    JOB,
    LEASE_S,
    VACANT,
    simulate,
    slowdown_for,
)
from tests.real.cluster.commands import NO, OK
from tests.real.cluster.cron_run import cron_run
from tests.real.cluster.slow_voter import SLOW_AGENT, set_service_time
from tests.support.releases import LATEST, ROOT, exported, replace_agent

OVERLOADS = VACANT, DEAD_HOLDER, EXPIRED_LEASE, IDLE_HOLDER, JOB
_SHORT_LEASE_S = 5
_LOADS_S = 2, 3, 4, 6, 8, 10, 15, 20, 30
_BEARABLE_S = 2
"""The load that the manual promises, with or without open connections."""


def measure_overload_map(report, size):
    for situation in ALL_SITUATIONS:
        for is_connected in (True, False):
            errors_s, no_winner_s = _limits_s(situation, size, is_connected)
            what = f"{size} simulated nodes, {situation}, {'open' if is_connected else 'new'} connections"
            detail = f"errors from a load of {errors_s:g} s, no winner from {no_winner_s:g} s"
            report.at_most(f"{what}: no winner at {_BEARABLE_S} s", no_winner_s <= _BEARABLE_S, 0, "", detail)


def _limits_s(situation, size, is_connected):
    """Return the lowest load at which a command fails, and the lowest at which none succeeds."""
    errors_s = inf
    for load_s in _LOADS_S:
        result = simulate(situation, size, slowdown=slowdown_for(load_s, size), is_connected=is_connected)
        assert result.winners <= 1
        if result.errors:
            errors_s = min(errors_s, load_s)
        if not result.winners:
            return min(errors_s, load_s), load_s
    return errors_s, inf


class _Outcome(NamedTuple):
    winners: int
    errors: int
    won_s: float

    def __str__(self):
        return f"{f'won after {self.won_s:.1f} s' if self.winners else 'no winner'}, {self.errors} errors"


def measure_overload(report, size, loads_s, situations):
    """Run each case with the voters and commands of the latest release, and then with today's."""
    cases = [(situation, load_s) for load_s in loads_s for situation in situations]
    with fleet(agent_command=SLOW_AGENT) as nodes:
        nodes.grow(size)
        sources = {"old": exported(LATEST, nodes.cluster.folder), "new": ROOT}
        _kill_holder(nodes, [(_role(release, *case), case[0]) for release in sources for case in cases])
        outcomes = {}
        for release, source in sources.items():
            for node in nodes.nodes[:VOTERS]:
                replace_agent(node, source)
            nodes.sync_members()
            for case in cases:
                outcomes[release, *case] = _run_case(nodes, _role(release, *case), *case, source)
    for situation, load_s in cases:
        new, old = outcomes["new", situation, load_s], outcomes["old", situation, load_s]
        model = simulate(situation, size, slowdown=max(1, slowdown_for(load_s, size)), is_connected=True)
        detail = f"{new}; the model: {_Outcome(model.winners, model.errors, model.won_s)}; {LATEST}: {old}"
        what = f"{size} nodes, load {load_s:g} s, {situation}: wrong results"
        report.at_most(what, abs(new.winners - 1) + new.errors, 0, "", detail)


def _role(release, situation, load_s):
    return f"{release}-{situation.replace(' ', '-')}-{load_s:g}"


def _kill_holder(nodes, cases):
    """Let the last node win the roles that need a dead holder, and then lose power."""
    holder = nodes.nodes[-1]
    for role, situation in cases:
        if situation in (DEAD_HOLDER, EXPIRED_LEASE):
            options = ("--lease", str(_SHORT_LEASE_S)) if situation == EXPIRED_LEASE else ()
            assert holder.polity("elect", role, *options).returncode == OK
            time.sleep(0.5)  # announcements to many nodes have a limited rate
    time.sleep(2)
    holder.pause()
    holder.kill()
    nodes.nodes = nodes.nodes[:-1]
    for node in nodes.nodes:
        wait(lambda node=node: node.members()[holder.name] != "alive", f"{node.name} to notice the failure")


def _run_case(nodes, role, situation, load_s, source):
    voters, group, now_s = nodes.nodes[:VOTERS], nodes.nodes, time.time()
    job_options = "--take-over", "--wait-for", "60"
    if situation == JOB:
        run_slot(nodes, nodes.nodes[-1:], role, now_s - 60, job_options, source)
    if situation == IDLE_HOLDER:
        *group, holder = nodes.nodes
        assert holder.polity("elect", role, "--lease", str(_SHORT_LEASE_S)).returncode == OK
        time.sleep(_SHORT_LEASE_S + 2)
    cron_run(nodes.nodes, "elect", "connections", "--quiet")
    await_calm()
    set_service_time(voters, load_s / (len(nodes.nodes) + 1))
    if situation == JOB:
        slot = run_slot(nodes, nodes.nodes, role, now_s, job_options, source)
        outcome = _Outcome(len(slot.nodes), slot.errors, slot.start_s)
    else:
        options = ("--lease", str(LEASE_S)) if situation in (EXPIRED_LEASE, IDLE_HOLDER) else ("--take-over",)
        with (nodes.cluster.folder / f"{role}.mail").open("w") as mail:
            exits = cron_run(group, "elect", role, "--quiet", *options, source=source, output=mail)
        wins_s = [it.after_s for it in exits if it.code == OK]
        outcome = _Outcome(
            len(wins_s), sum(it.code not in (OK, NO) for it in exits), min(wins_s, default=inf)
        )
    set_service_time(voters, 0)
    print(f"    {role}: {outcome}", file=sys.stderr)
    return outcome
