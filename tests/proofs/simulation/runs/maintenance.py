"""Simulates drains and pauses beside services, jobs and blocks, under faults, and judges them.

    D1    from the success of a drain until an undrain begins, no command or block runs on the node,
          nested or not
    D2    when a drain succeeds, the voters that it saw are a quorum without all that are drained or were down
    D3    a drain without --force cuts no job off, and stops no service that has no fit standby
    P1    from the success of a pause until a resume begins, nothing of the role runs, on any seat
    P2    a pause without --force cuts no job off
    P3    without faults, no waiter starts a lock with one seat while a pause waits for it
    P4    after a pause has failed without naming `resume`, even a short wait gets the free lock
    K     without --force, neither interrupts a lock
    D4    after the faults, work that waits for a nested run ends, and so does the drain that waits for it
    L     after the faults, the undrains and the resumes, the service runs again: on a node that was drained

The rules of `tests/proofs/checkers/runs.py` and `takeovers.py` hold too.
`python -m tests.proofs.simulation.runs.maintenance SEED [nested]` prints a log.
"""

import os
import sys
from functools import partial
from math import inf
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.operations.seats import split_seat
from polity_cli.errors import NotFit
from polity_cli.roles.run import lifecycle
from polity_cli.roles.run.spec import BlockSpec, RunSpec
from polity_cli.roles.run.waiting import eligibility, nesting
from polity_cli.services.maintenance import node_checks
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Event, Span, spans
from tests.proofs.simulation.runs import block
from tests.proofs.simulation.runs.maintenance_plan import (
    ENDLESS_S,
    LOCK,
    ROLL_CALL,
    SERVICE,
    STALLED,
    Order,
    Script,
    Verb,
    draw,
    draw_nested,
    service,
)
from tests.proofs.simulation.runs.operators import Operator
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.proofs.simulation.runs.call import Call

_OPPOSITE = {Verb.DRAIN: Verb.UNDRAIN, Verb.PAUSE: Verb.RESUME}
_RETURNS_IN_S = 180.0
"""Enough for a waiter's longest back-off, its next question about the drain, and a take-over."""
_QUEUES_IN_S = 2.0
"""Enough for a pause to recognise a lock and join its queue."""
_STRAGGLERS_S = 15.0
"""Enough for a late step to take a role over from a dead run."""


class _Removal(NamedTuple):
    """An operator without --force has ended a term of a role, by an operation that began at `at_s`."""

    by: Operator
    role: str
    term: int
    tried_s: float
    at_s: float


class _Undoing(NamedTuple):
    """A command that may have ended a drain or a pause of `target` between these times."""

    target: str
    began_s: float
    ended_s: float


class _Os:
    """Gives each program an environment of its own."""

    def __init__(self, variables: Callable[[], dict[str, str]]) -> None:
        self._variables = variables

    @property
    def environ(self) -> dict[str, str]:
        return self._variables()


class _Step(NamedTuple):
    """A nested run: the work around it, and the event with which that work has started."""

    outer: Call
    start: Event
    is_awaited: bool


class Maintenance(Simulation):
    stalled = STALLED

    def __init__(self, script: Script, folder: str) -> None:
        super().__init__(script.schedule, folder)
        self.script = script
        self.span_s = script.span_s
        self.operators: list[Operator] = []
        self.removals: list[_Removal] = []
        self.steps: dict[str, _Step] = {}
        self._recalls: list[_Undoing] = []
        self._lives: dict[str, tuple[float, float]] = {}
        self._down_since_s: dict[str, float] = {}
        self._rebooting: dict[str, Operator] = {}

    def successes(self, verb: Verb) -> list[Operator]:
        return [it for it in self.operators if it.has_succeeded and it.order.verb is verb]

    def run(self) -> None:
        net = self.environment.net
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(eligibility, "check_eligible", self._check_fit)
            patch.setattr(node_checks, ROLL_CALL, self._watching_roll_call(node_checks.read_voter_status))
            for method in ("recall", "transfer"):
                patch.setattr(Session, method, self._watching_removals(getattr(Session, method)))
            patch.setattr(nesting, "os", _Os(self._variables))
            patch.setattr(block, "Run", self._run_of_block)
            for order in self.script.orders:
                net.call_at(order.at_s, self._order, order)
            super().run()

    def _variables(self) -> dict[str, str]:
        step = self.steps.get(current().name)
        if step is None or step.outer.plan.is_block:
            return {}
        return {"POLITY_ROLE": step.start.role, "POLITY_TERM": str(step.start.term)}

    def _run_of_block(self, spec: RunSpec, *arguments) -> lifecycle.Run:
        """Pass `service=True` for the service, and do what `Hold` does for a block inside a block."""
        spec = spec._replace(work=BlockSpec(), is_service=spec.role == SERVICE and not spec.is_job)
        step = self.steps.get(current().name)
        if step is not None and isinstance(step.outer, block.Block):
            return lifecycle.Run(spec, *arguments, is_nested=step.outer.may_work)
        return lifecycle.Run(spec, *arguments)

    def _note(self, event: Event) -> None:
        super()._note(event)
        outer, net = self._call_named(event.run), self.environment.net
        for nest in self.script.nests:
            if event.kind == "start" and nest.outer._replace(seconds=outer.plan.seconds) == outer.plan:
                start = partial(self._call_step, _Step(outer, event, nest.is_awaited))
                net.call_at(net.now_s + nest.inner.at_s, start, nest.inner)

    def _call_step(self, step: _Step, plan: RunPlan) -> None:
        if self.environment.net.is_up(plan.node):
            name = f"step {len(self.steps) + 1} of {step.outer.name}"
            self.steps[name] = step
            self._add(plan, name)

    def _unfit_from_s(self, node: str) -> float:
        return dict(self.script.unfit).get(node, inf)

    def _check_fit(self, policy, node: str, stop) -> None:
        if self.environment.net.now_s >= self._unfit_from_s(node) and not self._calm.is_set():
            raise NotFit(f"{node} is not fit")

    def _watching_roll_call(self, shipped: Callable) -> Callable:
        def watched(session: Session, *, deadline):
            operator = self._by_name[current().name]
            operator.stall(ROLL_CALL, deadline, is_after=False)
            found = shipped(session, deadline=deadline)
            operator.voter_list = found.voter_list
            operator.stall(ROLL_CALL, None, is_after=True)
            return found

        return watched

    def _watching_removals(self, shipped: Callable) -> Callable:
        def watched(session: Session, role: str, *arguments, **options):
            net, by = self.environment.net, self._call_of(current().name)
            at_s = net.now_s
            if current().name.startswith("user") and not options:  # a recall ends a pause too
                self._recalls.append(_Undoing(role, at_s, inf))
                outcome = shipped(session, role, *arguments)
                self._recalls[self._recalls.index((role, at_s, inf))] = _Undoing(role, at_s, net.now_s)
                return outcome
            outcome = shipped(session, role, *arguments, **options)
            has_ended = outcome.verdict in (Verdict.RECALLED, Verdict.TRANSFERRED) and options.get("term")
            if isinstance(by, Operator) and not by.order.force and has_ended:
                self.removals.append(_Removal(by, role, options["term"], by.tried_s, at_s))
            return outcome

        return watched

    def _order(self, order: Order) -> None:
        if self.environment.net.is_up(order.node) and not self._calm.is_set():
            self._operate(order)

    def _operate(self, order: Order) -> Operator:
        name = f"{order.verb.value} {order.target} ({len(self.operators) + 1}) on {order.node}"
        operator = self._by_name[name] = Operator(self.environment, order, name, self._after_order)
        self.operators.append(operator)
        self._helpers.append(operator.process)
        return operator

    def _after_order(self, operator: Operator) -> None:
        order, net = operator.order, self.environment.net
        if order.undo_s < inf:
            opposite = Order(0.0, order.node, _OPPOSITE[order.verb], order.target)
            net.call_at(net.now_s + order.undo_s, self._order, opposite)
        if operator.has_succeeded and order.verb is Verb.DRAIN:
            self._evaluate_quorum(operator)
            if order.reboot_s:
                net.call_at(net.now_s + order.lingers_s, self._reboot, operator)

    def _reboot(self, by: Operator) -> None:
        node, now_s = by.order.target, self.environment.net.now_s
        if self._undone_s(by) > now_s and not self._calm.is_set():
            self._apply_incident(Incident(0.0, node, Kind.CRASH))
            self._rebooting[node] = by
            self._plan_incident(Incident(now_s + by.order.reboot_s, node, Kind.RESTART))

    def _apply_incident(self, incident: Incident) -> None:
        net, node = self.environment.net, incident.node
        boots = incident.kind is Kind.RESTART and not net.is_up(node)
        super()._apply_incident(incident)
        if incident.kind is Kind.CRASH:
            self._down_since_s.setdefault(node, net.now_s)
        elif boots:
            del self._down_since_s[node]
            self._rebooting.pop(node, None)
            for plan in self.schedule.runs:
                if (plan.node, plan.role) == (node, SERVICE) and plan.repeats and plan.at_s < net.now_s:
                    net.call_at(net.now_s + plan.rest_s, self._call, plan)

    def _call(self, plan: RunPlan) -> None:
        """systemd keeps one run of the service on each node."""
        if not plan.repeats or plan.role != SERVICE or not self._runs_of_service(plan.node):
            super()._call(plan)

    def _runs_of_service(self, node: str) -> list[Call]:
        return [call for call in self._on(node) if call.plan.role == SERVICE]

    def _add(self, plan: RunPlan, name: str) -> Call:
        self._lives[name] = self.environment.net.now_s, inf
        if any(it.outer == plan and it.is_awaited for it in self.script.nests):
            plan = plan._replace(seconds=inf)
        return super()._add(plan, name)

    def _on_end(self, call: Call) -> None:
        self._lives[call.name] = self._lives[call.name][0], self.environment.net.now_s
        step = self.steps.get(call.name)
        if step is not None and step.is_awaited and step.outer.is_working:
            step.outer.stop()
        super()._on_end(call)

    def _undone_s(self, done: Operator) -> float:
        """From when on another command may have undone this drain or pause."""
        verb, target = _OPPOSITE[done.order.verb], done.order.target
        orders = (it for it in self.operators if it.order.verb is verb)
        undoings = [*self._recalls, *(_Undoing(it.order.target, it.began_s, it.ended_s) for it in orders)]
        return min(
            (it.began_s for it in undoings if it.target == target and it.ended_s >= done.began_s), default=inf
        )

    def _evaluate_quorum(self, last: Operator) -> None:
        """A change of the voters during the last try may rely on a drained node; that is not the drain's."""
        voter_list, node = last.voter_list, last.order.target
        assert voter_list is not None
        drains = [it for it in self.successes(Verb.DRAIN) if self._undone_s(it) > last.ended_s]
        gone = {node, *(it for it, since_s in self._down_since_s.items() if since_s < last.tried_s)}
        gone |= {
            it.order.target
            for it in (*drains, *self._rebooting.values())
            if it.ended_s < last.tried_s or it.voter_list.epoch == voter_list.epoch
        }
        rest = {it.voter for it in voter_list.voters if it.node not in gone}
        if (
            last in drains
            and any(it.node == node for it in voter_list.voters)
            and not voter_list.is_quorum(rest)
        ):
            raise Violation(f"D2: {last.name} has succeeded, but a quorum needs one of {sorted(gone)}")

    def _evaluate_events(self) -> None:
        super()._evaluate_events()
        working = {call.name for call in self.calls if call.is_working}
        commands = [it._replace(at=(*it.at, inf)) if it.run in working else it for it in spans(self.events)]
        for span in commands:
            for promise, verb, target in (
                ("D1", Verb.DRAIN, span.node),
                ("P1", Verb.PAUSE, split_seat(span.role)[0]),
            ):
                for done in self.successes(verb):
                    from_s, until_s = max(span.began, done.ended_s), min(span.ended, self._undone_s(done))
                    if done.order.target == target and from_s < until_s:
                        raise Violation(
                            f"{promise}: {done.name} has succeeded at {done.ended_s:.3f}, "
                            f"but {span.role} runs in {span}"
                        )
            self._evaluate_precedence(span, commands)
            for removal in self.removals:
                if (removal.role, removal.term) == (span.role, span.term) and span.ended > removal.at_s:
                    self._evaluate_removal(removal, span, commands)
        self._evaluate_short_waits(commands)

    def _is_lock(self, span: Span) -> bool:
        """One command that stands by makes the whole role a service."""
        plans = [call.plan for call in self.calls if call.plan.role == LOCK and not call.plan.is_block]
        is_service = any(it.wait and it.wait_for_s == inf and it.takes_over and not it.keep for it in plans)
        return split_seat(span.role)[0] == LOCK and not is_service

    def _evaluate_short_waits(self, commands: list[Span]) -> None:
        pauses = [it for it in self.operators if (it.order.verb, it.order.target) == (Verb.PAUSE, LOCK)]
        if not pauses or any(it.has_succeeded or (it.error and "resume" in it.error.hint) for it in pauses):
            return
        locks = [it for it in commands if split_seat(it.role)[0] == LOCK]
        free_s = max(*(it.ended_s for it in pauses), *(it.ended for it in locks), 0.0)
        for call in self.calls:
            is_short = call.plan.role == LOCK and call.plan.wait_for_s < ENDLESS_S
            if is_short and call.is_over and self._lives[call.name][0] > free_s:
                raise Violation(f"P4: {call.name} has not got the free lock after a failed pause")

    def _evaluate_precedence(self, span: Span, commands: list[Span]) -> None:
        plan = self._call_named(span.run).plan
        if self.schedule.incidents or not (self._is_lock(span) and plan.wait and plan.seats == 1):
            return
        locks = [it for it in commands if it.role == LOCK]
        for pause in self.operators:
            queued_s = pause.began_s + _QUEUES_IN_S
            has_seen_lock = any(it.began < pause.began_s and queued_s < it.ended for it in locks)
            is_pause = (pause.order.verb, pause.order.target) == (Verb.PAUSE, LOCK)
            if is_pause and has_seen_lock and queued_s < span.began < pause.ended_s:
                raise Violation(f"P3: {span} has started while {pause.name} was waiting")

    def _evaluate_removal(self, removal: _Removal, span: Span, commands: list[Span]) -> None:
        """A service whose lease was over may start during the try, as in a take-over."""
        by, is_drain = removal.by, removal.by.order.verb is Verb.DRAIN
        if span.slot:
            raise Violation(f"{'D3' if is_drain else 'P2'}: {by.name} has cut off {span.role} in {span}")
        if self._is_lock(span) and (span.began <= removal.tried_s or not self.schedule.incidents):
            raise Violation(f"K: {by.name} has interrupted the lock {span.role} in {span}")
        if not is_drain or span.began > removal.tried_s:
            return
        drained = {
            it.order.target
            for it in self.successes(Verb.DRAIN)
            if it.ended_s < by.began_s and self._undone_s(it) > removal.at_s
        }
        started_s = {it.run: it.began for it in commands}
        for call in self.calls:
            plan, (born_s, over_s) = call.plan, self._lives[call.name]
            until_s = min(over_s, started_s.get(call.name, inf), self._unfit_from_s(plan.node), removal.at_s)
            is_standby = plan.wait and plan.role == split_seat(span.role)[0]
            if is_standby and plan.node not in (span.node, *drained) and max(born_s, by.began_s) < until_s:
                return
        raise Violation(f"D3: {by.name} has stopped {span.role} without a fit standby, in {span}")

    def _finish(self) -> None:
        net, nodes = self.environment.net, self.environment.nodes
        self._calm.set()
        self._apply_incident(Incident(0.0, "all", Kind.CLEAR))
        for node in nodes:
            net.resume(node)
            self._apply_incident(Incident(0.0, node, Kind.RESTART))
        if not self._comes_true(lambda: not self._awaited_steps()):
            raise Violation(f"D4: work waits for ever for {', '.join(self._awaited_steps())}")
        if not self._comes_true(lambda: all(it.process.is_over for it in self.operators)):
            raise Violation("L: an operator's command does not end")
        if self.steps:  # a step that nobody awaits may start long after the drain
            net.run(net.now_s + _STRAGGLERS_S)
        self._evaluate_events()
        drained = sorted({it.order.target for it in self.operators if it.order.verb is Verb.DRAIN})
        paused = sorted({it.order.target for it in self.operators if it.order.verb is Verb.PAUSE})
        for verb, targets in ((Verb.UNDRAIN, drained), (Verb.RESUME, paused)):
            for target in targets:
                self._operate(Order(0.0, nodes[0], verb, target))
        self._comes_true(lambda: all(it.process.is_over for it in self.operators))
        survivor = self._leave_one_run(drained or nodes)
        if not self._starts(survivor) and survivor.is_over and survivor.plan.stalls:
            # A stall can make the first confirmation too old. Then the run ends, and systemd starts another.
            self._starts(survivor := self._add(service(survivor.plan.node), "the last run"))
        self._evaluate_events()
        if all(event.run != survivor.name for event in self.events):
            raise Violation(f"L: all is undrained and resumed, but {survivor.name} does not start")

    def _awaited_steps(self) -> list[str]:
        return [name for name, it in self.steps.items() if it.is_awaited and it.outer.is_working]

    def _leave_one_run(self, nodes: list[str]) -> Call:
        """Stop all runs but one of the service on these nodes: a run that has waited, if there is one."""
        waiting = (call for node in nodes for call in self._runs_of_service(node))
        has_started = {event.run for event in self.events}
        survivor = next(
            (it for it in waiting if it.plan.wait and it.name not in has_started and not it.is_stopped), None
        )
        for call in self.calls:
            if call is not survivor and not call.is_over:
                call.stop()
        return survivor or self._add(service(nodes[0]), "the last run")

    def _starts(self, call: Call) -> bool:
        self._comes_true(lambda: call.is_working or call.is_over)
        return any(event.run == call.name for event in self.events)

    def _comes_true(self, condition: Callable[[], bool]) -> bool:
        net = self.environment.net
        until_s = net.now_s + _RETURNS_IN_S
        while not condition() and net.now_s < until_s:
            net.run(net.now_s + 1.0)
        return condition()


def simulate(script: Script | int, *, nested: bool = False) -> Maintenance:
    """Simulate a script, or the script of a seed. Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        drawn = (draw_nested if nested else draw)(script) if isinstance(script, int) else script
        simulation = Maintenance(drawn, folder)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join(simulation.environment.lines))
            if isinstance(script, int):
                error.add_note(
                    f"replay: python -m tests.proofs.simulation.runs.maintenance {script}{' nested' * nested}"
                )
            raise
    return simulation


def failure_of(script: Script | int, *, nested: bool = False) -> str:
    """The log and the broken promise of this script, or ""."""
    try:
        simulate(script, nested=nested)
    except Violation as violation:
        return "\n".join([*violation.__notes__, str(violation)])
    return ""


if __name__ == "__main__":
    print(*simulate(int(sys.argv[1]), nested="nested" in sys.argv).environment.lines, sep="\n")
