"""Simulates the same line with `--retries` on several nodes, under faults, and judges its attempts.

    A1    at most 1+N commands start for a slot
    A2    none starts after a success was recorded
    A3    an attempt is used only directly after the one before
    A4    if no command has succeeded and all lines have ended by themselves, one of them has reported that
    L     once the faults are over, every line ends by itself

The rules of `tests/proofs/checkers/runs.py` hold too. `python -m tests.proofs.simulation.runs.retries SEED`
prints a log.
"""

import os
import sys
from random import Random
from signal import SIGTERM
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.history import merged
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.errors import NotFit
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.spec import Bounds, slot_name
from polity_cli.roles.run.waiting import eligibility
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Event, check_runs
from tests.proofs.simulation.runs import call as call_module
from tests.proofs.simulation.runs import plan as plans
from tests.proofs.simulation.runs.command import FakeRunner
from tests.proofs.simulation.runs.plan import BOUNDS, STALLED, Incident, Kind, RunPlan, Schedule, Stall
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.voter_lists import ROLE

if TYPE_CHECKING:
    from polity_cli.roles.run.work import Ended
    from tests.proofs.simulation.runs.call import Call

SLOT = "2026-11-24T03:00Z"
SLOT_AT = 1_795_489_200
"""The time of the slot, at which each schedule begins."""
_ENDS_IN_S = 600.0
"""Enough for all attempts, each with a lease, a back-off and a handicap."""


class Script(NamedTuple):
    """A schedule whose runs have these options, except those on the `plain` nodes.

    The commands end with the `codes` in turn, and from then on with the last. None is a command that cannot
    be started after the slot was used. Without a `line` the slot is an ID.
    """

    schedule: Schedule
    codes: tuple[int | None, ...]
    retries: int = 2
    delay_s: float = 1.0
    plain: tuple[str, ...] = ()
    line: str = ""
    options: tuple[tuple[str, Any], ...] = ()
    """Further fields of the jobs. Runs for other slots than SLOT get none of all this, and succeed."""
    unfit: tuple[str, ...] = ()
    """The nodes on which `only_if` fails."""


def line_on(node: str, at_s: float = 1.0, **fields: Any) -> RunPlan:
    return RunPlan(at_s, node, slot=SLOT, takes_over=True, conflict_exit_code=0)._replace(**fields)


class Retries(Simulation):
    def __init__(self, script: Script, folder: str) -> None:
        super().__init__(script.schedule, folder)
        self.script = script
        self.environment.started_at = SLOT_AT
        self._codes = list(script.codes)
        self._succeeded: list[int] = []
        """The terms in which a command has succeeded."""
        self._recorded: set[int] = set()
        self._skips: list[str] = []

    @property
    def starts(self) -> list[Event]:
        return [event for event in self.events if event.kind == "start" and event.slot.startswith(SLOT)]

    @property
    def lines(self) -> list[Call]:
        return [call for call in self.calls if call.plan.slot == SLOT]

    @property
    def reports(self) -> dict[str, tuple[int, str]]:
        """The exit code and the output of each node's last line that has either."""
        codes, said = self.environment.exit_codes, self.environment.said
        return {
            call.plan.node: (codes[call.name], "\n".join(said.get(call.name, ())))
            for call in self.lines
            if call.name in codes and (codes[call.name] or call.name in said)
        }

    def run(self) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CRON_TZ", "UTC")
            self._give_options(patch)
            self._play_commands(patch)
            self._watch_voters(patch)
            super().run()

    def _give_options(self, patch: pytest.MonkeyPatch) -> None:
        script, execute = self.script, call_module.execute

        def with_options(job, *arguments, **options):
            if slot_name(job.slot) != SLOT:
                return execute(job, *arguments, **options)
            slot = job.slot._replace(line=script.line, **dict(script.options))
            if current().node not in script.plain:
                slot = slot._replace(retries=script.retries, retry_delay_s=script.delay_s)
            job = job._replace(work=job.command._replace(argv=("job",)), slot=slot)
            return execute(job, *arguments, **options)

        def check_eligible(policy, node: str, stop) -> None:
            if node in script.unfit:
                raise NotFit(f"{node} is not fit")

        patch.setattr(call_module, "execute", with_options)
        patch.setattr(eligibility, "check_eligible", check_eligible)

    def _play_commands(self, patch: pytest.MonkeyPatch) -> None:
        start, wait = FakeRunner.start, FakeRunner.wait

        def is_attempt(runner: FakeRunner) -> bool:
            slot = runner._held.spec.slot
            return slot is not None and slot.plain_name == SLOT

        def start_unless_broken(runner: FakeRunner, cancelled_by) -> None:
            if not is_attempt(runner):
                return start(runner, cancelled_by)
            runner.code = self._codes.pop(0) if self._codes[1:] else self._codes[0]
            if runner.code is not None:
                return start(runner, cancelled_by)
            start(runner, lambda: SIGTERM)
            runner._ended = runner._ended._replace(code=126)
            return None

        def wait_for_code(runner: FakeRunner) -> Ended:
            ended = wait(runner)
            if ended.unstarted or ended.lost or not is_attempt(runner):
                return ended
            if self._call_named(current().name)._signal:
                return ended._replace(code=128 + SIGTERM, stopped_by=SIGTERM)
            if runner.code == 0:
                self._succeeded.append(runner._held.tenure.term)
            return ended._replace(code=runner.code)

        patch.setattr(FakeRunner, "start", start_unless_broken)
        patch.setattr(FakeRunner, "wait", wait_for_code)

    def _watch_voters(self, patch: pytest.MonkeyPatch) -> None:
        recall, use_slot = Session.recall, Session.use_slot

        def watch_recall(session: Session, role: str, **options):
            outcome = recall(session, role, **options)
            if outcome.verdict is Verdict.RECALLED and options.get("reason") == ended_with(0):
                self._recorded.add(options["term"])
            return outcome

        def watch_use(session: Session, role: str, tenure, slot: str, **options):
            before = split_attempt(tenure.after_slot)[1] if tenure.after_slot.startswith(SLOT) else 0
            if split_attempt(slot)[1] > before + 1:
                self._skips.append(f"{slot} follows {tenure.after_slot or 'nothing'}")
            return use_slot(session, role, tenure, slot, **options)

        patch.setattr(Session, "recall", watch_recall)
        patch.setattr(Session, "use_slot", watch_use)

    def _finish(self) -> None:
        net, nodes = self.environment.net, self.environment.nodes
        self._calm.set()
        self._apply_incident(Incident(0.0, "all", Kind.CLEAR))
        for node in nodes:
            net.resume(node)
            self._apply_incident(Incident(0.0, node, Kind.RESTART))
        until_s = net.now_s + _ENDS_IN_S
        while net.now_s < until_s and not all(call.is_over for call in self.lines):
            net.run(net.now_s + 10.0)
        self._evaluate_events()
        if stuck := [call.name for call in self.lines if not call.is_over]:
            raise Violation(f"L: these runs do not end: {', '.join(stuck)}")
        have_ended = all(call.name in self.environment.exit_codes for call in self.lines)
        # Without --retries, the exit code of the line whose command has failed is its report.
        has_failed_alone = not self.script.retries and self.starts and any(self.script.codes)
        if (
            self.lines
            and not has_failed_alone
            and have_ended
            and not self._succeeded
            and not any(call.name in self.environment.said for call in self.lines)
        ):
            raise Violation("A4: no command has succeeded, and no line says so")

    def _evaluate_events(self) -> None:
        starts = self.starts
        if len(starts) > 1 + self.script.retries:
            raise Violation(f"A1: {len(starts)} commands have started")
        # Any voter may be the only one with the reason.
        log = merged([ledger.history(ROLE, MAX_TERM, -1) for ledger in self.environment.ledgers.values()])
        recorded = self._recorded | {entry.term - 1 for entry in log if entry.reason == ended_with(0)}
        recorded &= {start.term for start in starts}
        if late := [start for start in starts if start.term > min(recorded, default=MAX_TERM)]:
            raise Violation(f"A2: {late[0]}, after the success in term {min(recorded)} was recorded")
        if self._skips:
            raise Violation(f"A3: {self._skips[0]}")
        check_runs([event._replace(run=f"{event.run}, term {event.term}") for event in self.events])


def draw(seed: int) -> Script:
    """The faults of a random schedule of runs, while each node starts the line once or twice."""
    rng, faults = Random(f"retries {seed}"), plans.draw(seed)
    nodes = [f"n{i}" for i in range(int(faults.shape))]
    share = rng.choice((0.2, 0.5, 1.0))
    # A node that a user has given the role to may keep it for good.
    incidents = [it for it in faults.incidents if it.kind not in (Kind.ELECT, Kind.TRANSFER)]
    incidents = [it for it in incidents if rng.random() < share or it.kind in _REPAIRS]
    if rng.random() < 0.3:
        incidents.append(Incident(rng.uniform(2, 30), "all", Kind.CRASH_HOLDER))
    bounds = rng.choice((BOUNDS, Bounds.of_lease(3), Bounds.of_lease(10)))
    runs = []
    for node in (*nodes[:3], *rng.sample(nodes, rng.randrange(3))):
        few = tuple(rng.sample(nodes, 1)) if rng.random() < 0.4 * share else ()
        stall = Stall(rng.choice(STALLED), rng.choice((2.0, 18.0)), rng.uniform(0, 20), rng.random() < 0.5)
        runs.append(
            line_on(
                node,
                rng.uniform(1.0, 1.2) if len(runs) < 3 else rng.uniform(1.0, 60.0),
                seconds=rng.choice((0.1, 3.0, 10.0)),
                obeys_s=rng.choice((0.0, 10.0)),
                wait=rng.random() < 0.2,
                bounds=bounds,
                reached_at_end=few,
                isolated_after=tuple(rng.choices((node, *few), k=2)) if few else (),
                stalls=(stall,) if rng.random() < 0.3 else (),
            )
        )
    policy = FailoverPolicy(ROLE, candidate=False, takeover_delay=0.0) if rng.random() < 0.3 else None
    schedule = faults._replace(runs=tuple(runs), incidents=tuple(sorted(incidents)), policy=policy)
    codes = (*rng.choices((7, 7, 7, 7, None), k=rng.randrange(4)), rng.choice((0, 0, 7)))
    plain = ("n0",) if rng.random() < 0.2 else ()
    return Script(schedule, codes, rng.choice((1, 2, 2, 4)), rng.choice((0.0, 1.0, 5.0)), plain)


_REPAIRS = Kind.CLEAR, Kind.RESTART, Kind.RESUME


def simulate(script: Script | int) -> Retries:
    """Simulate a script, or the script of a seed. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        simulation = Retries(draw(script) if isinstance(script, int) else script, folder)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join(simulation.environment.lines))
            if isinstance(script, int):
                error.add_note(f"replay: python -m tests.proofs.simulation.runs.retries {script}")
            raise
    return simulation


def failure_of(seed: int) -> str:
    """The log and the broken promise of this seed, or ""."""
    try:
        simulate(seed)
    except Violation as violation:
        return "\n".join([*violation.__notes__, str(violation)])
    return ""


if __name__ == "__main__":
    print(*simulate(int(sys.argv[1])).environment.lines, sep="\n")
