"""Simulates a service and a cron job under faults, and compares the shipped `Status` with what really runs.

    ST1   the status does not stay green while work is not being done
    ST2   the status does not stay red while all is well
    ST3   the status is known while no node is down and the network is whole

Voters and non-voters each have a lasting `Status`, as in the agent, and make fresh ones, as the command does.
`python -m tests.proofs.simulation.runs.status SEED` prints a log.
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

from polity_cli.core.config.settings import load
from polity_cli.monitoring.status import schedules, status
from polity_cli.monitoring.status.work import Level
from polity_cli.monitoring.view.role_uses import HAND_OVER_S
from polity_cli.roles.run.slots import runs as slot_runs
from polity_cli.roles.run.slots.cron import slot_of
from polity_cli.roles.run.spec import Bounds
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs import call as call_module
from tests.proofs.simulation.runs.command import FakeRunner
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.retries import SLOT_AT
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.voter_lists import ROLE

SERVICE, JOB = ROLE, "backup"
NODES = tuple(f"n{i}" for i in range(5))
_VOTERS, _WORKERS, _OBSERVERS = ("n0", "n1", "n2"), ("n0", "n1", "n3"), ("n2", "n4")
_LINE, _PERIOD_S = "*/2 * * * *", 120
_MAY_TAKE_S = 60
"""In place of five minutes, so that a schedule with a missed slot stays short."""
_BOUNDS = Bounds.of_lease(20)
_RESTART_S = 5.0
_LOOK_S = 15.0
_LONG_S = 45.0
"""A lease, the time for a new holder's run to start, and a margin."""
_RECOVERY_S = 60.0
"""A service that has crashed again and again stays red this much longer."""
_FIRST_FAULT_S, _FAULT_S, _CALM_S = 80.0, 240.0, 240.0
"""Each is long enough for a slot, and for the status to follow."""


class Fault(Enum):
    DEATH = "the service's holder goes down"
    PARTITION = "the service's holder is cut off"
    NO_QUORUM = "nobody reaches anybody"
    BLACKOUT = "all nodes reboot"
    VOTER_AWAY = "the observing voter is cut off"
    NEW_VOTERS = "the voters change"
    RECALL = "a user recalls the service"
    STOPPED = "the service is stopped everywhere"
    KILLED = "the service's runs are killed with their watchdogs"
    ELECTED = "the service is stopped, and a user elects a node"
    KEPT = "the service is stopped, and a user runs a command with --keep"
    CRASHING = "the service crashes"
    FINISHED = "the service ends with 0"
    JOB_FAILS = "the job fails"
    JOB_HANGS = "the job hangs"
    JOB_DIES = "the job's node goes down"
    NO_CRON = "cron is stopped"


_WITHOUT_SERVICE = {Fault.STOPPED, Fault.KILLED, Fault.ELECTED, Fault.KEPT, Fault.FINISHED}
_OF_CLUSTER = {
    Fault.DEATH,
    Fault.PARTITION,
    Fault.NO_QUORUM,
    Fault.BLACKOUT,
    Fault.VOTER_AWAY,
    Fault.JOB_DIES,
}


class Script(NamedTuple):
    """The faults of each episode come in their order, and end together."""

    episodes: tuple[tuple[Fault, ...], ...]
    seed: int = 0
    has_agents: bool = True
    retries: int = 0


class _Command(NamedTuple):
    """`code` is what it will end with, unless it is stopped before `until_s`."""

    began_s: float
    until_s: float
    code: int
    slot_s: float
    ended_s: float = inf

    @property
    def is_complete(self) -> bool:
        return self.until_s - 1e-6 <= self.ended_s < inf


class Watched(Simulation):
    """`verdicts` has each (role, is it being done?) for which a status was compared with the truth."""

    def __init__(self, script: Script, folder: str) -> None:
        first = Incident(0.5, "n0", Kind.REPLACE, _VOTERS)
        super().__init__(Schedule(script.seed, "5", (), (first,), False, None, script.has_agents), folder)
        self.script = script
        self.span_s = len(script.episodes) * (_FAULT_S + _CALM_S)
        self.environment.started_at = SLOT_AT - 10
        self.verdicts: set[tuple[str, bool]] = set()
        self._rng = Random(f"status {script.seed}")
        self._faults: set[Fault] = set()
        self._whole_since_s = self._mended_s = 0.0
        self._history: dict[str, list[_Command]] = {SERVICE: [], JOB: []}
        self._planned: dict[str, tuple[float, int]] = {}
        self._truth: dict[str, tuple[bool | None, float]] = dict.fromkeys(self._history, (None, 0.0))
        self._observers: dict[str, Process] = {}

    def run(self) -> None:
        net = self.environment.net
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CRON_TZ", "UTC")
            self._give_clocks(patch)
            self._play_commands(patch)
            net.call_at(5.0, self._tick)
            net.call_at(10.5, self._cron)
            for number, faults in enumerate(self.script.episodes):
                at_s = _FIRST_FAULT_S + number * (_FAULT_S + _CALM_S)
                net.call_at(at_s + _FAULT_S, self._mend)
                for fault in faults:
                    net.call_at(at_s := at_s + self._rng.uniform(0, 15), self._begin, fault)
            super().run()

    def _finish(self) -> None:
        """Other simulations judge the runs themselves."""

    def _give_clocks(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr(status, "thread_time", lambda: 0.0)
        for module in (schedules, slot_runs):
            patch.setattr(module, "MAY_TAKE_S", _MAY_TAKE_S)
        patch.setattr(schedules, "_times_of", schedules._times_of.__wrapped__)

    def _play_commands(self, patch: pytest.MonkeyPatch) -> None:
        execute, start, wait = call_module.execute, FakeRunner.start, FakeRunner.wait

        def with_line(job, *arguments, **options):
            if job.slot:
                slot = job.slot._replace(line=_LINE, retries=self.script.retries, retry_delay_s=3.0)
                job = job._replace(work=job.command._replace(argv=("job",)), slot=slot)
            return execute(job, *arguments, **options)

        def start_as_planned(runner: FakeRunner, cancelled_by) -> None:
            call = self._call_named(current().name)
            self._planned[call.name] = self._fate_of(call.plan)
            call.plan = call.plan._replace(seconds=self._planned[call.name][0])
            start(runner, cancelled_by)

        def wait_for_code(runner: FakeRunner):
            ended, call = wait(runner), self._call_named(current().name)
            if ended.unstarted or ended.lost:
                return ended
            if call._signal:
                return ended._replace(stopped_by=call._signal)  # with 0, as most daemons end
            return ended._replace(code=self._planned[call.name][1])

        patch.setattr(call_module, "execute", with_line)
        patch.setattr(FakeRunner, "start", start_as_planned)
        patch.setattr(FakeRunner, "wait", wait_for_code)

    def _fate_of(self, plan: RunPlan) -> tuple[float, int]:
        """How long a command that starts now will run, and its exit code."""
        if plan.role == JOB:
            return inf if Fault.JOB_HANGS in self._faults else 5.0, 7 * (Fault.JOB_FAILS in self._faults)
        if plan.keep or Fault.FINISHED in self._faults:
            return 3.0, 0
        return (5.0, 1) if Fault.CRASHING in self._faults else (inf, 0)

    def _note(self, event) -> None:
        super()._note(event)
        history = self._history[event.role]
        if event.kind == "end":
            history[-1] = history[-1]._replace(ended_s=event.at)
            return
        plan, (seconds, code) = self._call_named(event.run).plan, self._planned[event.run]
        # A command by hand is no work of the service.
        history.append(_Command(event.at, event.at + seconds, -1 if plan.keep else code, plan.at_s))
        if (
            event.role == JOB
            and Fault.JOB_DIES in self._faults
            and all(map(self.environment.net.is_up, NODES))
        ):
            self._plan_incident(Incident(event.at + 1.0, event.node, Kind.CRASH))

    def _cron(self, _: object) -> None:
        net = self.environment.net
        net.call_at(net.now_s + _PERIOD_S, self._cron)
        slot = slot_of(_LINE, datetime.fromtimestamp(self.environment.time_of_day(""), UTC))
        for node in self._rng.sample(_WORKERS, 3) * (Fault.NO_CRON not in self._faults):
            self._call(self._plan(node, role=JOB, slot=slot))

    def _plan(self, node: str, **fields) -> RunPlan:
        now_s = self.environment.net.now_s
        return RunPlan(now_s, node, bounds=_BOUNDS, takes_over=True)._replace(**fields)

    def _runs(self, role: str) -> list:
        return [call for call in self.calls if call.plan.role == role and not call.is_over]

    def _tick(self, _: object) -> None:
        """Play systemd."""
        net = self.environment.net
        net.call_at(net.now_s + 1.0, self._tick)
        if net.now_s % _RESTART_S == 0 and not self._faults & _WITHOUT_SERVICE:
            for node in sorted(set(_WORKERS) - {call.plan.node for call in self._runs(SERVICE)}):
                self._call(self._plan(node, wait=True))
        for node in filter(net.is_up, _OBSERVERS):
            if node not in self._observers or self._observers[node].is_over:
                self._observers[node] = Process(net, f"status on {node}", node, partial(self._observe, node))
                self._helpers.append(self._observers[node])
        self._note_truth()

    def _note_truth(self) -> None:
        for role, is_done in ((SERVICE, self._is_service_done()), (JOB, self._is_job_done())):
            if self._truth[role][0] is not is_done:
                self._truth[role] = is_done, self.environment.net.now_s

    def _is_service_done(self) -> bool | None:
        """None while both answers are right."""
        if not (history := self._history[SERVICE]):
            return None
        last = history[-1]
        if last.ended_s == inf and last.until_s == inf:
            return True
        if last.code == 0 and (last.is_complete or last.ended_s == inf):
            return self._was_told(last)
        has_crashed = [it.code > 0 and (it.is_complete or it.ended_s == inf) for it in history[-4:]]
        return False if last.ended_s < inf or all(has_crashed) else None

    def _is_job_done(self) -> bool | None:
        if not (history := self._history[JOB]):
            return None
        last, now_s = history[-1], self.environment.net.now_s
        if now_s >= last.slot_s + _PERIOD_S - 1.0:  # cron is a little late
            return False if last.ended_s == inf or now_s >= last.slot_s + _PERIOD_S + _MAY_TAKE_S else None
        if last.ended_s == inf:
            has_failed = any(
                it.code or not it.is_complete for it in history[-2:-1]
            )  # only a success clears it
            return None if last.code or has_failed else self._was_told(last)
        return self._was_told(last) if last.is_complete and last.code == 0 else False

    def _was_told(self, command: _Command) -> bool | None:
        """Under a fault, the voters may never hear of a success."""
        return self._whole_since_s <= command.began_s or None

    def _begin(self, fault: Fault) -> None:
        self.environment.log_event("fault", fault.value)
        self._faults.add(fault)
        if fault in _OF_CLUSTER:
            self._whole_since_s = inf
        runs = self._runs(SERVICE)
        working = [call for call in runs if call.watchdog and call.watchdog.is_running]
        holder = working[0].plan.node if working else "n0"
        match fault:
            case Fault.DEATH:
                self._now(holder, Kind.CRASH)
            case Fault.PARTITION | Fault.VOTER_AWAY:
                self._now("all", Kind.PART, holder if fault is Fault.PARTITION else _OBSERVERS[0])
            case Fault.NO_QUORUM:
                self._now("all", Kind.SCATTER)
            case Fault.BLACKOUT:
                for kind, node in ((kind, node) for kind in (Kind.CRASH, Kind.RESTART) for node in NODES):
                    self._now(node, kind)
            case Fault.NEW_VOTERS:
                self._now("n2", Kind.REPLACE, *sorted(self._rng.sample(NODES, 3)))
            case Fault.RECALL:
                self._now("n2", Kind.RECALL)
            case Fault.KILLED:
                for call in runs:
                    call.kill_with_watchdog()
            case Fault.STOPPED | Fault.ELECTED | Fault.KEPT:
                for call in runs:
                    call.stop()
                later_s = self.environment.net.now_s + 5.0
                if fault is Fault.ELECTED:
                    self._plan_incident(Incident(later_s, "n2", Kind.ELECT))
                elif fault is Fault.KEPT:
                    by_hand = self._plan("n2", keep=True, takes_over=False)
                    self.environment.net.call_at(later_s, self._call, by_hand)
            case Fault.CRASHING | Fault.FINISHED:
                for call in working:  # the deploy
                    call.stop()

    def _mend(self, _: object) -> None:
        """Do what the hints of `polity status` say."""
        self.environment.log_event("fault", "all faults end")
        self._now("all", Kind.CLEAR)
        for node in NODES:
            self._now(node, Kind.RESTART)
        for call in self._runs(JOB) * (Fault.JOB_HANGS in self._faults):
            call.stop()
        if self._faults & {Fault.ELECTED, Fault.KEPT}:
            self._now("n2", Kind.RECALL)
        self._faults.clear()
        self._mended_s = self.environment.net.now_s
        self._whole_since_s = min(self._whole_since_s, self.environment.net.now_s)

    def _now(self, node: str, kind: Kind, *to: str) -> None:
        self._apply_incident(Incident(0.0, node, kind, to))

    def _observe(self, node: str) -> None:
        environment = self.environment
        settings = load(rpc_addr=environment.address(node), state_dir=environment.folder, config=os.devnull)
        lasting = status.Status(settings)
        while True:
            for name, reader in (("lasting", lasting), ("fresh", status.Status(settings, is_once=True))):
                current().sleep(_LOOK_S * self._rng.random())
                asked_s = environment.net.now_s
                self._compare(f"the {name} status on {node}", reader.read(), asked_s)

    def _compare(self, who: str, view: status.StatusView, asked_s: float) -> None:
        if view.work is None:
            self.environment.log_event(who, f"unknown: {view.error}")
            if asked_s > self._whole_since_s + _LONG_S:
                raise Violation(f"ST3: {who} is unknown: {view.error}")
            return
        errors = {it.role: it for it in view.work.problems if it.level is Level.ERROR}
        self.environment.log_event(who, "; ".join(it.text for it in errors.values()) or "green")
        self._note_truth()
        for role, (is_done, since_s) in self._truth.items():
            error = errors.get(role)
            limit_s = _LONG_S + _RECOVERY_S * bool(error and error.kind == "crashing")
            # A voter that has rebooted starts its leases over.
            booted_s = max(self.environment.machines.booted_s.values(), default=0.0)
            if is_done is None or asked_s < max(since_s + limit_s, booted_s + _LONG_S):
                continue
            if not error and asked_s < self._mended_s + HAND_OVER_S:
                continue  # a voter that was cut off dates a tenure that it has missed from now
            self.verdicts.add((role, is_done))
            if is_done and error:
                raise Violation(f"ST2: all is well since {since_s:.0f} s, but {who} says: {error.text}")
            if not is_done and not error:
                raise Violation(f"ST1: {role} is not being done since {since_s:.0f} s, but {who} is green")


def draw(seed: int) -> Script:
    rng = Random(f"faults {seed}")
    episodes = tuple(tuple(rng.sample(list(Fault), rng.choice((1, 2, 3)))) for _ in range(2))
    return Script(episodes, seed, rng.random() < 0.5, rng.choice((0, 0, 2)))


def simulate(script: Script | int) -> Watched:
    """Simulate a script, or the script of a seed. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        simulation = Watched(draw(script) if isinstance(script, int) else script, folder)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join([str(simulation.script), *simulation.environment.lines]))
            if isinstance(script, int):
                error.add_note(f"replay: python -m tests.proofs.simulation.runs.status {script}")
            raise
    return simulation


def failure_of(script: Script | int) -> str:
    """The log and, in the last line, the broken promise; or ""."""
    try:
        simulate(script)
    except Violation as violation:
        return "\n".join([*violation.__notes__, str(violation)])
    return ""


if __name__ == "__main__":
    print(*simulate(int(sys.argv[1])).environment.lines, sep="\n")
