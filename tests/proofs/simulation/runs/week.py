"""Simulates a week of hourly and nightly jobs on five nodes, with faults, and judges what became of them.

Cron starts the hourly job, a timer as in `docs/samples/` the nightly one. There are three rules:

    R4    no slot is run twice (`tests/proofs/checkers/runs.py`)
    WK1   a slot is run if a node asks for it that reaches a quorum, and there was no fault shortly before
    WK2   if a slot is not run, or not to its end, `polity slots` tells so. If it is not run, so does
          a run that asked for it, on stderr

In the first night the clocks go back from summer time.
"""

import os
from datetime import UTC, datetime, timedelta
from random import Random
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple
from zoneinfo import ZoneInfo

from polity_cli.roles.run.slots.cron import slot_of, time_of
from polity_cli.roles.run.slots.runs import slot_runs, with_missed
from polity_cli.roles.run.spec import Bounds
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import spans
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.faults import Way, later

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from polity_cli.core.client.session import Session
    from polity_cli.roles.run.slots.runs import SlotRun
    from tests.proofs.simulation.runs.call import Call
    from tests.proofs.simulator.faults import Parcel

MINUTE_S, HOUR_S = 60.0, 3600.0
ZONE = ZoneInfo("Europe/Berlin")
START = datetime(2026, 10, 24, 12, tzinfo=UTC)
LINES = {"hourly": "0 * * * *", "nightly": "30 2 * * *"}
BOUNDS = Bounds(check_s=30.0, grace_s=60.0, kill_grace_s=10.0)
TENDED_S = (20.0, 150.0)
"""The agents give back the roles of killed runs so long after each fault. No agent recalls a role."""
CALM_S = (5 * MINUTE_S, MINUTE_S)
"""So long before and after a question there must be no fault for WK1."""
RETRY_S = 5 * MINUTE_S
_FEW = ("n0", "n1", "n2")
"""The voters of the second and third day."""
_TROUBLES = (
    *(Kind.CRASH, Kind.CRASH, Kind.PART, Kind.PART, Kind.SCATTER, Kind.SLOW, Kind.SLOW, Kind.PAUSE),
    *(Kind.KILL_RUNNER, Kind.KILL_BOTH, Kind.KILL_WATCHDOG, Kind.STEP, Kind.STEP, Kind.UPGRADE),
)


def due_slots(hours: int) -> dict[str, list[str]]:
    """The slots of each job until then, by a rule of their own: cron's, with the end of summer time."""
    hourly = [START + timedelta(hours=hour) for hour in range(1, hours)]
    nights = [datetime(2026, 10, day, 0 if day == 25 else 1, 30, tzinfo=UTC) for day in range(25, 32)]
    end = START + timedelta(hours=hours)
    found = {"hourly": hourly, "nightly": [night for night in nights if night < end]}
    return {job: [time.strftime("%Y-%m-%dT%H:%MZ") for time in times] for job, times in found.items()}


class Report(NamedTuple):
    slots: int
    unfinished: int
    missed: int

    def __str__(self) -> str:
        return f"{self.slots} slots, none run twice; told: {self.unfinished} cut off, {self.missed} missed"


class Week(Simulation):
    """Simulates so many hours, with random troubles unless some are given.

    Unless it `is_tended`, nobody gives back the role of a killed run.
    """

    def __init__(
        self,
        seed: int,
        folder: str,
        hours: int,
        troubles: Sequence[Incident] | None = None,
        *,
        jobs: Collection[str] = tuple(LINES),
        has_agents: bool = False,
        is_tended: bool = True,
    ) -> None:
        super().__init__(Schedule(seed, "5", (), (), ends_vacant=False, has_direct_way=has_agents), folder)
        self._is_tended = is_tended
        self.span_s = hours * HOUR_S
        self.report = Report(0, 0, 0)
        self._due = {job: slots for job, slots in due_slots(hours).items() if job in jobs}
        self._due_at = {
            job: [time_of(slot).timestamp() for slot in slots] for job, slots in self._due.items()
        }
        self._rng = Random(f"week {seed}")
        self._slow: tuple[str, ...] = ()
        self._paused: set[str] = set()
        self._faults_s: list[float] = []
        self._asked: dict[str, tuple[float, bool]] = {}
        """For each run: when it asked, and whether its node reached a quorum."""
        self.environment.started_at = START.timestamp()
        self._looked_at = {(job, node): START.timestamp() for job in LINES for node in self.environment.nodes}
        for node in self.environment.nodes:
            self.environment.net.call_at(self._rng.uniform(0, 3), self._look, node)
        for incident in self._troubles() if troubles is None else troubles:
            self._plan_incident(incident)

    def _troubles(self) -> list[Incident]:
        """Faults every few hours, half of them when jobs begin. Two nodes leave the voters and join again."""
        rng, nodes, found = self._rng, self.environment.nodes, []
        at_s = 0.0
        while (at_s := at_s + rng.expovariate(1 / (2 * HOUR_S))) < self.span_s:
            kind, node = rng.choice(_TROUBLES), rng.choice(nodes)
            if rng.random() < 0.7:
                at_s = at_s // HOUR_S * HOUR_S + HOUR_S + rng.uniform(-5, 10)
            ends_s = at_s + rng.choice((2.0, 30.0, 10 * MINUTE_S, HOUR_S, 5 * HOUR_S)) * rng.uniform(0.5, 1.5)
            some = tuple(rng.sample(nodes, rng.choice((1, 2, 3))))
            match kind:
                case Kind.CRASH:
                    found += [Incident(at_s, node, kind), Incident(ends_s, node, Kind.RESTART)]
                case Kind.PAUSE:
                    found += [Incident(at_s, node, kind), Incident(ends_s, node, Kind.RESUME)]
                case Kind.PART | Kind.SCATTER:
                    found += [Incident(at_s, node, kind, some[:2]), Incident(ends_s, node, Kind.CLEAR)]
                case Kind.SLOW:
                    found += [Incident(at_s, node, kind, some), Incident(ends_s, node, kind)]
                case Kind.STEP:
                    found.append(Incident(at_s, node, kind, (str(rng.randrange(-25, 25)),)))
                case _:
                    found.append(Incident(at_s, node, kind))
        found.append(Incident(self.span_s * 0.2 + 20 * MINUTE_S, nodes[0], Kind.REPLACE, _FEW))
        found.append(Incident(self.span_s * 0.4 + 20 * MINUTE_S, nodes[0], Kind.REPLACE, nodes))
        return [incident for incident in found if incident.at_s < self.span_s]

    # Faults.

    def _cut(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        if parcel.way is Way.ASK and parcel.target in self._slow:
            parcel = later(parcel, chance.uniform(1.0, 12.0))
        return super()._cut(parcel, chance)

    def _apply_incident(self, incident: Incident) -> None:
        net, node, now_s = self.environment.net, incident.node, self.environment.net.now_s
        match incident.kind:
            case Kind.TEND:
                if net.is_up(node):
                    self._ask(node, self._release)
                return
            case Kind.SLOW:
                self._slow = incident.to
            case Kind.STEP:
                self.environment.fast_s[node] = MINUTE_S * float(incident.to[0])
            case Kind.UPGRADE:
                if net.is_up(node):
                    net.crash(node)
                    net.start_agent(node)
                    self._plan_incident(Incident(now_s + 3.0, node, Kind.RESTART))
            case Kind.PAUSE:
                self._paused.add(node)
            case Kind.RESUME:
                self._paused.discard(node)
        super()._apply_incident(incident)
        self._faults_s.append(now_s)
        for after_s in TENDED_S if self._is_tended else ():
            for number, each in enumerate(self.environment.nodes):
                self._plan_incident(Incident(now_s + after_s + number, each, Kind.TEND))

    # Cron and the timer.

    def _look(self, node: str) -> None:
        """Start the jobs that are due by the node's clock, once a minute."""
        net, clock_s = self.environment.net, self.environment.time_of_day(node)
        net.call_at(net.now_s + MINUTE_S + self._rng.uniform(-1, 1), self._look, node)
        is_up = net.is_up(node) and node not in self._paused
        for job, times in self._due_at.items():
            looked_at = self._looked_at[job, node]
            if is_up or job == "hourly":  # only a timer catches up
                self._looked_at[job, node] = clock_s
            if is_up and any(looked_at < at <= clock_s for at in times):
                self._start(job, node)

    def _start(self, job: str, node: str) -> None:
        now = datetime.fromtimestamp(self.environment.time_of_day(node), ZONE)
        slot = slot_of(LINES[job], now)
        seconds = self._rng.choice((0.1, 20.0, 100.0)) if job == "hourly" else 20 * MINUTE_S
        plan = RunPlan(
            0.0,
            node,
            seconds,
            1.0,
            10.0,
            slot=slot,
            bounds=BOUNDS,
            role=job,
            conflict_exit_code=0,
            takes_over=True,
        )
        self._call(plan)
        self._asked[self.calls[-1].name] = self.environment.net.now_s, self._reaches_quorum(node)

    def _reaches_quorum(self, node: str) -> bool:
        """Whether this node reaches a quorum of all voter lists of this week."""
        out = {*self._paused, *self._slow}
        reached = [
            each
            for each in self.environment.nodes
            if self.environment.net.is_up(each)
            and each not in out
            and not self.environment.is_cut(node, each)
        ]
        return node in reached and len(reached) >= 3 and len({*reached} & {*_FEW}) >= 2

    def _on_end(self, call: Call) -> None:
        if call.plan.role == "nightly" and self.environment.exit_codes.get(call.name) in (5, 6, 7):
            net = self.environment.net
            net.call_at(net.now_s + RETRY_S, lambda _: self._start("nightly", call.plan.node))

    # The judge.

    def _finish(self) -> None:
        net, nodes = self.environment.net, self.environment.nodes
        for node in nodes:
            for kind in (Kind.CLEAR, Kind.SLOW, Kind.RESUME, Kind.RESTART):
                self._apply_incident(Incident(0.0, node, kind))
        net.run(net.now_s + HOUR_S / 2)
        self._is_calm = True
        self._evaluate_events()
        told: dict[str, list[SlotRun]] = {}

        def ask(session: Session) -> None:
            for job, slots in self._due.items():
                told[job] = with_missed(slot_runs(session.tenures(job, limit=1000)), slots[::-1])

        self._ask(nodes[0], ask)
        net.run(net.now_s + HOUR_S)
        for job, slots in self._due.items():
            rows = {run.slot: run for run in told[job]}
            for slot in slots:
                self._evaluate(job, slot, rows.get(slot))

    def _evaluate(self, job: str, slot: str, row: SlotRun | None) -> None:
        calls = [call for call in self.calls if (call.plan.role, call.plan.slot) == (job, slot)]
        names = {call.name: call for call in calls}
        ran = [span for span in spans(self.events) if span.run in names]
        is_finished = any(span.ended - span.began > names[span.run].plan.seconds - 1 for span in ran)
        if not ran and any(map(self._could_have_run, calls)):
            raise Violation(f"WK1: the slot {slot} of {job} was lost")
        if row is None or (not is_finished and row.is_good):
            raise Violation(f"WK2: `polity slots {job}` does not tell what became of {slot}: {row}")
        ended = names.keys() & self.environment.exit_codes.keys()
        if not ran and ended and not ended & self.environment.said.keys():
            raise Violation(
                f"WK2: nothing ran for {slot} of {job}, but none of {', '.join(sorted(ended))} said so"
            )
        self.report = Report(
            self.report.slots + 1,
            self.report.unfinished + (bool(ran) and not is_finished),
            self.report.missed + (not ran),
        )

    def _could_have_run(self, call: Call) -> bool:
        """Whether there was no fault around this question, and its node reached a quorum."""
        (asked_s, reaches_quorum), (before_s, after_s) = self._asked[call.name], CALM_S
        return reaches_quorum and not any(
            asked_s - before_s < at_s < asked_s + after_s for at_s in self._faults_s
        )


def simulate_week(
    seed: int, hours: int = 168, troubles: Sequence[Incident] | None = None, **options: object
) -> Week:
    """Simulate the week of this seed, or its first hours. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        week = Week(seed, folder, hours, troubles, **options)
        try:
            week.run()
        except Violation as violation:
            violation.add_note("\n".join(week.environment.lines))
            raise
    return week
