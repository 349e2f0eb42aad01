"""Takes a green status and a successful drain at their word, under faults that only the nodes can see.

    V1    after `status --strict` has exited with 0, any one node may die, and all work goes on
    V2    after a drain has exited with 0, its node may be switched off, and all work goes on
    V3    a drain that fails leaves the service up
    V4    a healthy cluster is green within a minute

Each fault has 15 s to show. The only excuse is a standby that cannot start and has never tried.
`python -m tests.proofs.simulation.runs.green SEED` prints a log.
"""

import os
import sys
from datetime import UTC, datetime
from enum import Enum
from functools import partial
from math import inf
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.operations.reports import clear_role
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import PolityError
from polity_cli.monitoring.status.status import Status
from polity_cli.roles.run.slots.cron import slot_of
from polity_cli.roles.run.spec import Bounds, HealthCheck
from polity_cli.services.maintenance.drain import Drain, undrain
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import check_runs
from tests.proofs.simulation.runs import call as call_module
from tests.proofs.simulation.runs.command import FakeRunner
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.reporting import Reporting
from tests.proofs.simulation.runs.retries import SLOT_AT
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.voter_lists import ROLE as SERVICE

JOB, _LINE = "backup", "* * * * *"
_BOUNDS = Bounds.of_lease(20)
_SHOW_S, _MINUTE_S = 15.0, 60.0
_GOES_ON_S = 130.0
"""A lease, the turn of each standby that fails, and a whole slot of the job."""
_VOTERS = "n0", "n1", "n2"


class Fault(Enum):
    FULL = "its disk fills up"
    HUNG = "its disk hangs"
    BROKEN = "the service cannot start there"
    FAILED = "the service cannot start there, and has tried"
    AHEAD = "its clock is a year ahead"
    BEHIND = "its clock is an hour behind"
    TYPO = "its configuration has an error"
    KILLED = "its run is killed, and not started again"
    DOWN = "it goes down"


class Script(NamedTuple):
    """The service starts on the first of the `workers`. Shape 4 has three voters and a non-voter."""

    faults: tuple[tuple[str, Fault], ...] = ()
    drains: bool = False
    victim: str = ""
    """The node to drain or to kill; by default the holder."""
    workers: tuple[str, ...] = ("n0", "n1")
    job_nodes: tuple[str, ...] = ("n0", "n1")
    has_health: bool = False
    shape: str = "3"
    seed: int = 0
    check_s: float = 4.0
    drain_limits_s: tuple[float, ...] = (75.0,)
    """A drain that runs out of time is typed again."""


class Trusting(Simulation):
    """`outcomes` says what the schedule has come to try."""

    def __init__(self, script, folder):
        first = (Incident(0.1, "n0", Kind.REPLACE, _VOTERS),) * (script.shape == "4")
        super().__init__(Schedule(script.seed, script.shape, (), first, False, None, True), folder)
        self.script, self.span_s, self.outcomes = script, 3.0, []
        self._rng, self._net = Random(f"green {script.seed}"), self.environment.net
        self._cron_s = self._rng.uniform(8, 40)
        self.environment.started_at = SLOT_AT - self._cron_s + 0.5
        self._reporting = Reporting(self.environment)
        self._broken, self._tried, self._unwanted = set(), set(), set(script.workers[1:])
        self._doomed = set()
        """The runs whose command has started on a broken node."""

    def _finish(self):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CRON_TZ", "UTC")
            self._reporting.set_up(patch)
            self._play_commands(patch)
            self._set_up_work()
            for node, fault in self.script.faults:
                self._pass(self._rng.uniform(0, 5))
                self._begin(node, fault)
            self._pass(_SHOW_S * bool(self.script.faults))
            if not (self._drain() if self.script.drains else self._kill_if_green()):
                self._mend()
        check_runs(self.events)

    def _set_up_work(self):
        since = int(self.environment.time_of_day(""))
        job = WorkReport(JOB, "job", "timer", line=_LINE, zone="UTC", scheduled_at=since)
        self._reporting.added = {node: [job] for node in self.script.job_nodes}
        self._helpers += map(self._reporting.start, self.environment.nodes)
        self._net.call_at(self._cron_s, self._cron)
        self._restart_runs()
        self._pass(1.0)
        self._unwanted.clear()
        self._pass(6.0 + self.script.check_s)

    def _play_commands(self, patch):
        execute, start, wait = call_module.execute, FakeRunner.start, FakeRunner.wait

        def with_line(job, *arguments, **options):
            slot = job.slot and job.slot._replace(line=_LINE)
            job = job._replace(work=job.command._replace(argv=(job.role,)), slot=slot)
            return execute(job, *arguments, **options)

        def start_unless_broken(runner, cancelled_by):
            call = self._call_named(current().name)
            if call.plan.role == SERVICE and call.plan.node in self._broken:
                self._doomed.add(call)
                fate = {"sick_after_s": 0.0} if call.plan.health else {"seconds": self._rng.uniform(0.1, 4.0)}
                call.plan = call.plan._replace(**fate)
            start(runner, cancelled_by)

        def wait_for_code(runner):
            ended, call = wait(runner), self._call_named(current().name)
            if call not in self._doomed or ended.lost:
                return ended
            self._tried.add(call.plan.node)
            return ended._replace(code=1)

        patch.setattr(call_module, "execute", with_line)
        patch.setattr(FakeRunner, "start", start_unless_broken)
        patch.setattr(FakeRunner, "wait", wait_for_code)

    def _start(self, node, **fields):
        if node not in self._reporting.misconfigured and not self._reporting.is_hung(node):
            self._call(RunPlan(self._net.now_s, node, bounds=_BOUNDS, takes_over=True, **fields))

    def _restart_runs(self, _=None):
        self._net.call_at(self._net.now_s + 2.0, self._restart_runs)
        for node in sorted(set(self.script.workers) - self._unwanted - {it.plan.node for it in self._runs()}):
            self._start(
                node,
                wait=True,
                seconds=inf,
                health=HealthCheck("check", self.script.check_s, retries=2)
                if self.script.has_health
                else None,
            )

    def _cron(self, _):
        self._net.call_at(self._net.now_s + _MINUTE_S, self._cron)
        for node in self._rng.sample(self.script.job_nodes, len(self.script.job_nodes)):
            now = datetime.fromtimestamp(self.environment.time_of_day(node), UTC)
            self._start(node, role=JOB, slot=slot_of(_LINE, now))

    def _begin(self, node, fault):
        self.environment.log_event(node, fault.value)
        match fault:
            case Fault.FULL:
                self._reporting.full.add(node)
            case Fault.HUNG:
                self._net.hosts[node].disk.set_speed(10_000.0)
            case Fault.BROKEN | Fault.FAILED:
                self._broken.add(node)
                if fault is Fault.FAILED and any(it.plan.node == node for it in self._runs()):
                    self._now(node, Kind.TRANSFER, node)
            case Fault.AHEAD | Fault.BEHIND:
                self.environment.fast_s[node] = 365 * 86_400 if fault is Fault.AHEAD else -3600
            case Fault.TYPO:
                self._reporting.misconfigured.add(node)
            case Fault.KILLED:
                self._unwanted.add(node)
                for call in self._runs():
                    if call.plan.node == node:
                        call.kill()
            case Fault.DOWN:
                self._now(node, Kind.CRASH)

    def _kill_if_green(self):
        if all(map(self._complaint, self._living())):
            return False
        victim, untried = self._victim(), self._broken - self._tried
        self._now(victim, Kind.CRASH)
        others = {it.plan.node for it in self._runs()}
        is_unseen = others <= self._broken and bool(others & untried)
        self.outcomes.append("excused" if is_unseen and not self._server() else "killed")
        self._expect(f"V1: the status was green, but without {victim}", needs_service=not is_unseen)
        return True

    def _drain(self):
        node, was_up = self._victim(), self._server()

        def drain(limit_s, client):
            say = self.environment.say
            Drain(node, "", force=False).run(RetryLoop(client.session, Deadline(limit_s), Stop(), say))

        began_s = self._net.now_s
        is_drained = any(
            self._command(self._rng.choice(self._living()), f"drain of {node}", partial(drain, limit_s))
            is None
            for limit_s in self.script.drain_limits_s
        )
        self.outcomes.append("drained" if is_drained else "refused")
        if is_drained:
            self._now(node, Kind.CRASH)
            if was_up == node and not self._server() and self._is_sound(node):
                raise Violation(f"V2: the drain of {node} has succeeded, but the service is not up")
            # A drain answers for the quorum and for what it has moved, but not for other nodes' crontabs.
            has_job = any(self._is_sound(it) for it in self.script.job_nodes if it != node)
            self._expect(f"V2: the drain has succeeded, but without {node}", bool(self._server()), has_job)
        elif was_up == node and self._is_sound(node) and node not in self._broken and self._has_quorum():
            self._expect(f"V3: after the failed drain of {node},", needs_job=False)
            if any(it.role == SERVICE and it.at > began_s for it in self.events):
                self.outcomes.append("returned")
        return is_drained

    def _expect(self, promise, needs_service=True, needs_job=True):
        since_s = self._net.now_s

        def lack():
            if needs_service and not self._server():
                return "the service is down"
            return "the job does not run" if needs_job and not self._has_job_run(since_s) else ""

        self._net.run(since_s + _GOES_ON_S, done=lambda: not lack())
        if lack():
            raise Violation(f"{promise} {lack()}")

    def _mend(self):
        """Remove the causes, and do what the hints say."""
        self.environment.log_event("all", "faults end")
        for faults in (self._reporting.full, self._reporting.misconfigured, self._broken, self._unwanted):
            faults.clear()
        self.environment.fast_s.clear()
        for node in self.environment.nodes:
            self._net.hosts[node].disk.set_speed(0.0)
            if not self._net.is_up(node):
                self._now(node, Kind.RESTART)
                self._helpers.append(self._reporting.start(node))
        for node in self.environment.nodes * self.script.drains:
            self._ask("n0", lambda session, node=node: undrain(session, node, "", operation_deadline()))
        self._expect("V4: all faults have ended, but")
        self._ask("n0", lambda session: clear_role(session, SERVICE))
        limit_s = self._net.now_s + _MINUTE_S + 1  # logs have whole seconds
        self._pass(2.0)
        while complaint := self._complaint(self._rng.choice(self._living())):
            if self._net.now_s >= limit_s:
                raise Violation(f"V4: all is well, but the status says: {complaint}")
            self._pass(min(10.0, limit_s - self._net.now_s))
        self.outcomes.append("recovered")
        self._kill_if_green()

    def _complaint(self, node):
        """What keeps `polity status --strict` on this node from exiting with 0."""

        def status(client):
            view = Status(client.settings, is_once=True, client=client).read()
            # `flapping` is about the past, and is meant to outlast the faults.
            return view.error or "; ".join(it.text for it in view.work.problems if it.kind != "flapping")

        return self._command(node, "status", status)

    def _command(self, node, name, work):
        """Returns the result of `work`, or its error."""
        results = []

        def run():
            with Client(self.environment.settings(node)) as client:
                client.avoid_hung_disk(3.0)
                try:
                    results.append(work(client))
                except PolityError as error:
                    results.append(error)
            self.environment.say(str(results[0] or "exits with 0"))

        self._helpers.append(process := Process(self._net, f"{name} on {node}", node, run))
        self._net.run(self._net.now_s + 3 * _MINUTE_S, done=lambda: process.is_over)
        assert process.is_over, f"{process.name} hangs"
        return results[0]

    def _runs(self):
        return [call for call in self.calls if call.plan.role == SERVICE and not call.is_over]

    def _server(self):
        return next((it.plan.node for it in self._runs() if it.is_working and it not in self._doomed), "")

    def _has_job_run(self, since_s):
        return sum(it.role == JOB and it.at > since_s for it in self.events) >= 2

    def _is_sound(self, node):
        return all(fault in (Fault.BROKEN, Fault.FAILED) for it, fault in self.script.faults if it == node)

    def _has_quorum(self):
        voters = _VOTERS if self.script.shape == "4" else self.environment.nodes
        out = {node for node, fault in self.script.faults if fault in (Fault.FULL, Fault.HUNG, Fault.DOWN)}
        return 2 * len(set(voters) - out) > len(voters)

    def _victim(self):
        return self.script.victim or self._server() or self._living()[0]

    def _living(self):
        return list(filter(self._net.is_up, self.environment.nodes))

    def _pass(self, seconds):
        self._net.run(self._net.now_s + seconds)

    def _now(self, node, kind, *to):
        self._apply_incident(Incident(0.0, node, kind, to))


def draw(seed):
    rng = Random(f"green faults {seed}")
    shape = rng.choice("3345")
    nodes = [f"n{number}" for number in range(int(shape))]
    kinds = rng.sample([*Fault, Fault.FULL, Fault.BROKEN, Fault.BROKEN], rng.choice((1, 1, 2, 3)))
    workers, job_nodes = (tuple(rng.sample(nodes, rng.choice((2, 3)))) for _ in range(2))
    faults = tuple((rng.choice([*nodes, *workers[1:]]), kind) for kind in kinds)
    victim = rng.choice(("", "", rng.choice(nodes)))
    script = Script(faults, rng.random() < 0.5, victim, workers, job_nodes, rng.random() < 0.5, shape, seed)
    return script._replace(check_s=rng.choice((4.0, 12.0)), drain_limits_s=rng.choice(((75.0,), (6.0, 75.0))))


def simulate(script):
    """Simulate a script, or the script of a seed. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        simulation = Trusting(draw(script) if isinstance(script, int) else script, folder)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join([str(simulation.script), *simulation.environment.lines]))
            if isinstance(script, int):
                error.add_note(f"replay: python -m tests.proofs.simulation.runs.green {script}")
            raise
    return simulation


def result_of(script):
    """The outcomes, and the log of a broken promise, which its last line names."""
    try:
        return simulate(script).outcomes, ""
    except Violation as violation:
        return [], "\n".join([*violation.__notes__, str(violation)])


if __name__ == "__main__":
    print(*simulate(int(sys.argv[1])).environment.lines, sep="\n")
