"""Simulates a schedule of runs and checks the promises of `docs/guides/locks.md`.

- Safety: no two commands of a role run at once, and no slot is run twice (`tests/proofs/checkers/runs.py`).
- Leases: the voters cover each command (`cover.py`), and a healthy command runs to its end (B4).
- Limits: a command that is unhealthy, or has reached its time limit, is stopped (HL).
- Liveness: a role without a run becomes free. At the end all faults are over, all runs have ended, and the
  agents have given back what was left. Then the next run must get the role. This is checked only for
  schedules in which nobody gives the role to a node by hand.
- Take-over: it leaves alone what it should (`takeovers.py`), and a lone survivor gets the role in time (T4).
  Where a schedule says when the role is due, neither reboots nor earlier leases delay it (T5).
"""

import os
from functools import partial
from math import inf
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import load
from polity_cli.core.consensus import messages as m
from polity_cli.core.election.leases import read_lease
from polity_cli.core.membership import voters
from polity_cli.core.wire import codec
from polity_cli.errors import PolityError
from polity_cli.roles.failover import manager
from polity_cli.roles.failover.service import FailoverService
from polity_cli.roles.run import command_runs
from polity_cli.roles.run.holding import runner
from polity_cli.roles.run.releasing.abandoned_roles import release_abandoned
from polity_cli.roles.run.takeover import FIRST_LEASE_S
from polity_cli.roles.run.waiting.queue import QUEUE_ENTRY_TTL_S
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Event, check_runs, spans
from tests.proofs.simulation.runs.block import Block
from tests.proofs.simulation.runs.call import Call
from tests.proofs.simulation.runs.cover import CoverChecker
from tests.proofs.simulation.runs.environment import Environment
from tests.proofs.simulation.runs.plan import (
    DISTURBED_S,
    SPAN_S,
    STALLED,
    Incident,
    Kind,
    RunPlan,
    Schedule,
    draw,
    without_lease_lists,
)
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.takeovers import TakeoverChecker
from tests.proofs.simulator.faults import Drop, Only, Parcel, Way
from tests.proofs.simulator.sessions import session_method
from tests.proofs.simulator.voter_lists import FIXED, ROLE

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from random import Random

    from tests.proofs.simulator.faults import Fault

IN_MEMORY = "/dev/shm"
_CHANGE_S = 8.0
_CALM_S = 60.0
"""A run needs less than this to end, or to wait for the end of an earlier command."""
_BACK_OFF_S = 60.0
"""The longest pause of a waiter that has found no quorum."""


class Simulation:
    """Carries out a schedule. The judge gets `events`; `environment.lines` is the log for people."""

    stalled = STALLED

    def __init__(self, schedule: Schedule, folder: str) -> None:
        self.schedule = schedule
        self.span_s = SPAN_S
        self.environment = Environment(FIXED[schedule.shape], schedule.seed, folder)
        self.events: list[Event] = []
        self.calls: list[Call] = []
        self._by_name: dict[str, Call] = {}
        self._helpers: list[Process] = []
        self._calm = Stop()
        self.takeovers = 0
        self._takeover_checker = TakeoverChecker(self.environment.net.clock, self._plan_of)
        self.environment.machines.rates.update(zip(self.environment.nodes, schedule.rates, strict=False))
        for node in schedule.unaged_ledgers:
            self.environment.net.hosts[node].ages_leases = False
        self._lags = (*schedule.lags, without_lease_lists(*schedule.slow_voters))

    def run(self) -> None:
        """Raises Violation."""
        net = self.environment.net
        with pytest.MonkeyPatch.context() as patch:
            self._set_up(patch)
            patch.setattr(
                command_runs,
                "Run",
                lambda *args, **options: self._call_named(current().name).make_run(*args, **options),
            )
            patch.setattr(runner, "Runner", lambda *args: self._call_named(current().name).make_runner(*args))
            self._takeover_checker.set_up(patch)
            for method in self.stalled:
                patch.setattr(*session_method(method), self._with_stalls(method))
            self._set_faults()
            for node in self.environment.nodes:
                if self.schedule.has_direct_way:
                    net.start_agent(node)
                self._start_agent(node)
            for plan in self.schedule.runs:
                net.call_at(plan.at_s, self._call, plan)
            for incident in self.schedule.incidents:
                self._plan_incident(incident)
            if self.schedule.probe_s < inf:
                net.observer = CoverChecker(self.environment, self._commands)
                net.observer.probe(self.schedule.probe_s)
            try:
                net.run(self.span_s)
                self._finish()
            finally:
                self._kill_all()
                self.environment.close()

    def _set_up(self, patch: pytest.MonkeyPatch) -> None:
        self.environment.set_up(patch)
        patch.setattr(manager, "why_protected", _only_an_election_is_protected)

    def _commands(self) -> list[tuple[str, int, float]]:
        return [call.watchdog.command() for call in self.calls if call.watchdog and call.watchdog.is_running]

    def _with_stalls(self, method: str) -> Callable[..., object]:
        shipped = getattr(*session_method(method))

        def stalling(*arguments, **options):
            call = self._call_of(current().name.rpartition(" in ")[2])
            if call is None:
                return shipped(*arguments, **options)
            stall = partial(call.stall, method, options.get("deadline"))
            stall(is_after=False)
            result = shipped(*arguments, **options)
            stall(is_after=True)
            return result

        return stalling

    def _note(self, event: Event) -> None:
        self.events.append(event)
        self.environment.log_event(
            event.run, f"{event.kind} of the command, term {event.term} on {event.node}"
        )
        if event.kind == "end":
            plan = self._call_named(event.run).plan
            self._disturb(plan.reached_at_end, plan.isolated_after)

    def _disturb(self, few: tuple[str, ...], isolated_after: tuple[str, ...] = ()) -> None:
        """For a while, let accepts reach only `few` nodes. After that cut off the nodes of `isolated_after`
        in turn."""
        if few and not self._calm.is_set():
            self._set_faults(Only(Way.ASK, _Reaches(few)))
            self.environment.log_event("the network", f"accepts reach only {', '.join(few)}")
            now_s = self.environment.net.now_s
            self.environment.net.call_at(now_s + DISTURBED_S, lambda _: self._set_faults())
            for turn, node in enumerate(isolated_after, 1):
                self._plan_incident(Incident(now_s + turn * DISTURBED_S, node, Kind.PART, (node,)))
            self._plan_incident(Incident(now_s + (len(isolated_after) + 1) * DISTURBED_S, "all", Kind.CLEAR))

    def _on_end(self, call: Call) -> None:
        plan = call.plan
        if plan.repeats and not self._calm.is_set():
            at_s = self.environment.net.now_s + plan.rest_s
            self.environment.net.call_at(at_s, self._call, plan._replace(repeats=plan.repeats - 1))

    def _call_named(self, name: str) -> Call:
        return self._by_name[name]

    def _call_of(self, program: str) -> Call | None:
        return self._by_name.get(program)

    def _plan_of(self, program: str) -> RunPlan | None:
        call = self._call_of(program)
        return None if call is None else call.plan

    def _call(self, plan: RunPlan) -> None:
        if self.environment.net.is_up(plan.node) and not self._calm.is_set():
            call = self._add(plan, f"run {len(self.calls) + 1} on {plan.node}")
            self._disturb(plan.reached_at_call)
            self.environment.net.call_at(
                self.environment.net.now_s + plan.wait_limit_s, lambda _: call.stop_waiting()
            )

    def _add(self, plan: RunPlan, name: str) -> Call:
        if not plan.heartbeats:
            self.environment.without_heartbeats.add(name)
        kind = Block if plan.is_block else Call
        self.calls.append(kind(self.environment, plan, name, self._note, self._on_end))
        self._by_name[name] = self.calls[-1]
        return self.calls[-1]

    def _on(self, node: str) -> list[Call]:
        return [call for call in self.calls if call.plan.node == node and not call.is_over]

    def _holders(self) -> list[str]:
        """The nodes on which a command runs."""
        return [call.plan.node for call in self.calls if call.is_working]

    def _set_faults(self, *faults: Fault) -> None:
        """Set the faults of the network, in addition to the cuts between nodes."""
        self.environment.net.faults = (self._cut, Only(Way.NEWS, Drop(0.3)), *self._lags, *faults)

    def _cut(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        return () if self.environment.is_cut(parcel.source, parcel.target) else (parcel,)

    def _plan_incident(self, incident: Incident) -> None:
        self.environment.net.call_at(
            incident.at_s, lambda _: None if self._calm.is_set() else self._apply_incident(incident)
        )

    def _apply_incident(self, incident: Incident) -> None:
        environment, net, node = self.environment, self.environment.net, incident.node
        calls = self._on(node)
        environment.log_event(node, f"{incident.kind.value} {', '.join(incident.to)}")
        match incident.kind:
            case Kind.REPORT_FAILED:
                environment.reported_failed.add(node)
            case Kind.CLEAR:
                environment.reported_failed.clear()
                environment.part([])
                self._set_faults()
            case Kind.PART:
                environment.part([set(incident.to)])
            case Kind.UNLINK:
                environment.unlink(node, incident.to)
            case Kind.SCATTER:
                environment.part([{each} for each in environment.nodes])
            case Kind.REACH_FEW:
                self._set_faults(Only(Way.ASK, _Reaches(incident.to)))
            case Kind.LOSE:
                self._set_faults(Drop(0.3))
            case Kind.STOP:
                for call in calls:
                    call.stop()
            case Kind.KILL_RUNNER:
                for call in calls:
                    call.kill()
            case Kind.KILL_WATCHDOG:
                for call in calls:
                    if call.watchdog is not None:
                        call.watchdog.kill()
            case Kind.KILL_BOTH:
                for call in calls:
                    call.kill_with_watchdog()
            case Kind.CRASH if net.is_up(node):
                net.crash(node)
                for call in calls:
                    call.kill_with_watchdog()
                for helper in self._helpers:
                    if helper.node == node:
                        helper.kill()
            case Kind.CRASH_HOLDER:
                for holder in self._holders():
                    self._apply_incident(Incident(0.0, holder, Kind.CRASH))
            case Kind.RESTART if not net.is_up(node):
                net.restart(node)
                self._start_agent(node)
            case Kind.KILL_AGENT | Kind.STOP_AGENT:
                net.stop_agent(node, is_orderly=incident.kind is Kind.STOP_AGENT)
            case Kind.START_AGENT if net.agent(node) is None:
                net.start_agent(node)
            case Kind.HOOK:
                net.hosts[node].has_hook_beside = True
            case Kind.STALL:
                net.hosts[node].disk.set_speed(float(incident.to[0]))
            case Kind.PAUSE:
                net.pause(node)
            case Kind.RESUME:
                net.resume(node)
            case Kind.CUT_OFF_HOLDER | Kind.ISOLATE_HOLDER:
                holders = self._holders()
                if holders and holders[0] != node:
                    environment.part([{holders[0]}])
                    if incident.kind is Kind.CUT_OFF_HOLDER:
                        self._ask(node, lambda session: session.recall(ROLE))
            case Kind.REPLACE:
                self._ask(node, lambda session: _replace_voters(session, incident.to))
            case Kind.RELEASE:
                self._ask(node, self._release)
            case Kind.RECALL:
                self._ask(node, lambda session: session.recall(ROLE))
            case Kind.TRANSFER:
                self._ask(node, lambda session: session.transfer(ROLE, incident.to[0]))
            case Kind.ELECT:
                self._ask(node, lambda session: session.elect(ROLE))

    def _ask(self, node: str, work: Callable[[Session], object]) -> None:
        """Let a user on that node do something that is not `polity run`."""

        def ask() -> None:
            try:
                with self.environment.session(node) as session:
                    work(session)
            except PolityError as error:
                self.environment.say(str(error))

        name = f"user {len(self._helpers) + 1} on {node}"
        self._helpers.append(Process(self.environment.net, name, node, ask))

    def _start_agent(self, node: str) -> None:
        """Start the node's failover service, if the schedule has a policy for it."""
        if self.schedule.policy is None:
            return
        settings = load(
            rpc_addr=self.environment.address(node), state_dir=self.environment.folder, config=os.devnull
        )
        settings = settings._replace(roles=(self.schedule.policy,))
        work = FailoverService(settings, self._calm).run
        self._helpers.append(Process(self.environment.net, f"agent {node}", node, work))

    def _release(self, session: Session) -> None:
        settings = load(state_dir=self.environment.folder, config=os.devnull)
        release_abandoned(session, settings)

    def _finish(self) -> None:
        """End all faults and runs, and check the promises."""
        net, nodes = self.environment.net, self.environment.nodes
        self._calm.set()
        self._apply_incident(Incident(0.0, "all", Kind.CLEAR))
        for node in nodes:
            net.resume(node)
            net.hosts[node].disk.set_speed(0.0)
        is_stalled = self.schedule.has_survivor and not self._survivor_starts()
        for node in nodes:
            self._apply_incident(Incident(0.0, node, Kind.RESTART))
            self._apply_incident(Incident(0.0, node, Kind.STOP))
        net.run(net.now_s + _CALM_S)
        self._evaluate_events()
        if is_stalled:
            raise Violation("T4: the holder is dead, but the survivor does not start in time")
        if stuck := [call.name for call in self.calls if not call.is_over]:
            raise Violation(f"L: these runs do not end: {', '.join(stuck)}")
        for node in nodes:
            self._apply_incident(Incident(0.0, node, Kind.RELEASE))
        net.run(net.now_s + _CALM_S)
        if self.schedule.ends_vacant:
            # With `wait`, because a node that has missed several terms may not learn the outcome of its first
            # election.
            last = RunPlan(0.0, nodes[-1], slot="zzz", wait=True)
            self._add(last, "the last run")
            net.run(net.now_s + _CALM_S)
            if all(event.run != "the last run" for event in self.events):
                raise Violation("L: the role is still held, but nothing runs for it")

    def _evaluate_events(self) -> None:
        check_runs(self.events)
        self.takeovers = self._takeover_checker.evaluate(self.events)
        lasted_s = {span.run: span.ended - span.began for span in spans(self.events)}
        for call in self.calls:
            if call.plan.is_healthy and lasted_s.get(call.name, 0.0) < call.plan.seconds - 1e-6:
                raise Violation(f"B4: {call.name} is healthy, but its command did not run to its end")
            is_paused = any(
                (it.kind, it.node) == (Kind.PAUSE, call.plan.node) for it in self.schedule.incidents
            )
            if not is_paused and lasted_s.get(call.name, 0.0) > _longest_s(call.plan):
                raise Violation(f"HL: the command of {call.name} is unhealthy or over its time, but runs on")
        if (due := self.schedule.due) is not None:
            starts = [span.began for span in spans(self.events) if span.role == ROLE and span.began > due[0]]
            if min(starts, default=inf) > due[1]:
                raise Violation(f"T5: a command is due by {due[1]:.1f} s, but commands start at {starts}")

    def _survivor_starts(self) -> bool:
        """Take the holder's node down, and kill all runs but one. False if that run fails to get the role.

        The survivor is a run that has waited through the faults, if there is one.
        """
        net, checker = self.environment.net, self._takeover_checker
        dead = checker.newest(ROLE).holder
        others = [node for node in self.environment.nodes if node != dead]
        for node in others:
            self._apply_incident(Incident(0.0, node, Kind.RESTART))
        if dead is not None:
            self._apply_incident(Incident(0.0, dead, Kind.CRASH))
            if any(incident.kind is Kind.REPLACE for incident in self.schedule.incidents):
                self._apply_incident(Incident(0.0, dead, Kind.RESTART))  # each quorum may need its voter now
        survivor = next((call for call in self.calls if _stands_by(call)), None)
        for call in self.calls:
            if call is not survivor:
                call.kill_with_watchdog()
        # A lease may resume after a reboot, and start again in a change of the voter list that is under way.
        lease_s = max(QUEUE_ENTRY_TTL_S, *(plan.bounds.lease_s for plan in self.schedule.runs))
        limit_s = (2 * lease_s + FIRST_LEASE_S) / 0.9
        if survivor is None:
            survivor = self._add(RunPlan(0.0, others[0], wait=True, takes_over=True), "the survivor")
        else:
            limit_s += _BACK_OFF_S + sum(stall.seconds for stall in survivor.plan.stalls)
        self.environment.log_event(survivor.name, "is the only run now")
        net.run(net.now_s + limit_s, done=lambda: survivor.runner is not None)
        return survivor.runner is not None or checker.may_stay_held(ROLE)

    def _kill_all(self) -> None:
        self._calm.set()
        for helper in self._helpers:
            helper.kill()
        for call in self.calls:
            if call.watchdog is not None:
                call.watchdog.process.kill()
            call.kill()


def _longest_s(plan: RunPlan) -> float:
    """How long the command may run on the slowest clock."""
    stop_s = plan.max_runtime_s
    if check := plan.health:
        stop_s = min(stop_s, max(plan.sick_after_s, check.start_period_s) + check.retries * check.interval_s)
    if plan.stuck_after_s <= stop_s:
        stop_s += plan.bounds.grace_s
    return (stop_s + plan.bounds.kill_grace_s) / 0.9 + 0.01


def _stands_by(call: Call) -> bool:
    """Whether a run waits for the role without any limit, and would take it over."""
    plan = call.plan
    may_wait = plan.wait and not plan.slot and plan.wait_limit_s == plan.wait_for_s == inf
    return may_wait and plan.takes_over and call.runner is None and not call.is_over


def _replace_voters(session: Session, by: tuple[str, ...]) -> None:
    found = voters.read_voter_status(session, deadline=Deadline(_CHANGE_S))
    before = {entry.node for entry in found.voter_list.voters}
    new, gone = sorted(set(by) - before), sorted(before - set(by))
    policy = voters.change_to_add(session, new, found) if new else voters.change_to_remove(gone, found)
    voters.carry_out(session, policy._replace(remove=frozenset(gone)), found, deadline=Deadline(_CHANGE_S))


class _Reaches:
    """Lets accepts reach only some nodes. No stand arrives, because a fast round needs no accepts."""

    def __init__(self, few: Sequence[str]) -> None:
        self._some_voters = few

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        lost = m.Stand if parcel.target in self._some_voters else m.Accept | m.Stand
        return () if isinstance(codec.decode_message(parcel.data), lost) else (parcel,)


def simulate(seed: int, schedule: Schedule | None = None, make=Simulation) -> Simulation:
    """Simulate the schedule of this seed, or another one. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        simulation = make(schedule or draw(seed), folder)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join(simulation.environment.lines))
            if schedule is None:
                error.add_note(f"replay: python -m tests.proofs.simulation.runs {seed}")
            else:
                error.add_note(f"seed {seed}")
            raise
    return simulation


def _only_an_election_is_protected(session, seat, old, deadline):
    """Let agents recall runs, as those of 0.13.0 do. Runs must be safe whoever takes their role, and when."""
    return "its lease has not expired" if read_lease(session, seat, deadline()).left_s else None


class Totals(NamedTuple):
    schedules: int
    commands: int
    handovers: int
    failovers: int
    takeovers: int

    def __str__(self) -> str:
        return (
            f"{self.schedules} schedules, {self.commands} commands, {self.handovers} handed over, "
            f"{self.failovers} failovers by agents, {self.takeovers} take-overs by lease"
        )


def simulate_many(seeds: range, draw: Callable[[int], Schedule] | None = None) -> Totals:
    """Simulate the schedules of these seeds. Raises Violation at the first that fails."""
    commands = handovers = failovers = takeovers = 0
    for seed in seeds:
        simulation = simulate(seed, draw and draw(seed))
        verdict = check_runs(simulation.events)
        commands += verdict.runs
        handovers += verdict.handovers
        takeovers += simulation.takeovers
        failovers += sum("which is gone" in line for line in simulation.environment.lines)
    return Totals(len(seeds), commands, handovers, failovers, takeovers)
