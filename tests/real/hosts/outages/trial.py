"""Takes steps, waits after each until the work is at rest, and asks the judges."""

import itertools
import json
import os
import random
import time
from collections.abc import Iterable
from typing import TextIO

from tests.real.hosts.outages import checkers
from tests.real.hosts.outages.draws import first_line, service_add
from tests.real.hosts.outages.healing import end_faults, remedies
from tests.real.hosts.outages.observer import Lookout
from tests.real.hosts.outages.procedures import draw_steps
from tests.real.hosts.outages.stage import Stage
from tests.real.hosts.outages.steps import Result, Step
from tests.real.hosts.outages.view import NODES, POOL, ROLES, UNITS, View

_HEAL_EVERY = 50
_LOG_LINES = 40
_LONG_WAIT = 12
"""After so many attempts, a wait says what it is for."""
_QUIET_S = 0.4


class Finding(Exception):
    pass


class Patience:
    """A time limit that passes slower while processes queue for the processors."""

    def __init__(self, seconds: float) -> None:
        self._left_s = seconds
        self._asked_s = time.monotonic()

    def is_over(self) -> bool:
        now_s = time.monotonic()
        load = os.getloadavg()[0] / len(os.sched_getaffinity(0))
        self._left_s -= (now_s - self._asked_s) / max(1, load)
        self._asked_s = now_s
        return self._left_s <= 0


class OutageScenario:
    """Prints each step, and writes it to `record`. Its methods raise Finding."""

    wait_limit_s = 100
    """After failed starts, a standby waits for up to a minute."""

    def __init__(self, stage: Stage, lookout: Lookout, record: TextIO | None = None) -> None:
        self._stage = stage
        self._lookout = lookout
        self._record = record
        self._results: list[Result] = []
        self._turns = itertools.count()
        self.steps = 0
        """How many drawn steps have passed. Those that set up and heal do not count."""
        self.view = View(stage.machines(), {})
        self._await_rest()

    def run(self, seed: str, steps: int) -> None:
        """Each step has chance of its own, so that one different outcome does not change all later draws."""
        self._add_services(random.Random(seed))
        draws = (random.Random(f"{seed} {number}") for number in itertools.count())
        while self.steps < steps:
            next_healing = min(self.steps + _HEAL_EVERY, steps)
            while self.steps < next_healing:
                for step in draw_steps(next(draws), lambda: self.view):
                    self.take(step, str(self.steps + 1))
                    self.steps += 1
            self.heal()

    def replay(self, steps: Iterable[Step]) -> None:
        for number, step in enumerate(steps, 1):
            self.take(step, str(number))
            self.steps = number
        self.heal()

    def take(self, step: Step, label: str = "") -> None:
        print(f"{time.strftime('%T')} {label:>5} {step}".replace("\n", "; "), end="", flush=True)
        if self._record:
            print(json.dumps(step), file=self._record, flush=True)
        before = self.view
        runs = dict(self._lookout.writes.latest_runs)
        results = self._stage.take(step)
        self._results += results
        print("  ->", ", ".join(f"{it.exit_code} in {it.seconds:.1f} s" for it in results), flush=True)
        _check(checkers.tracebacks({str(result.action): result.output for result in results}))
        self._note_unpins(step)
        self._note_removals(results)
        self._note_rescue(step)
        self._await_rest()
        self._note_stops(step)
        self._note_pauses(step, before)
        self._note_holders(results, before)
        _check(checkers.tracebacks(self._stage.logs()))
        _check(checkers.check_step(results, before, self.view))
        stopped = checkers.planned_stops(results, before, self.view)
        _check(self._lookout.writes.check_saved({server: runs[server] for server in stopped}))

    def heal(self) -> None:
        """Ends the faults, checks that the services return by themselves, and only then follows hints."""
        tried = set()
        while action := next((action for action in end_faults(self.view) if action not in tried), None):
            tried.add(action)
            self.take(Step((action,)), "heal")
        retry_loop = Patience(self.wait_limit_s)
        while any(checkers.not_returned(self.view)) and not retry_loop.is_over():
            time.sleep(2)
            self._await_rest()
        _check(checkers.not_returned(self.view))
        self._apply_remedies()

    def _apply_remedies(self) -> None:
        """Tries each remedy once, and again when other errors show: it may have come too early."""
        tried_by_errors = {}
        retry_loop = Patience(self.wait_limit_s)
        while True:
            errors = [problem for problem in self.view.problems if problem["level"] == "error"]
            subjects = frozenset((error["kind"], error["role"]) for error in errors)
            tried = tried_by_errors.setdefault(subjects, set())
            if action := next((action for action in remedies(self.view) if action not in tried), None):
                tried.add(action)
                self.take(Step((action,)), "heal")
                retry_loop = Patience(self.wait_limit_s)
            elif any(checkers.missing_work(self.view)) and not retry_loop.is_over():
                time.sleep(2)
                self._await_rest()
            else:
                break
        _check(checkers.missing_work(self.view))

    def evidence(self) -> str:
        parts = [f"== {it.action} -> {it.exit_code}\n{it.output}" for it in self._results[-4:]]
        parts.append(f"== status\n{json.dumps(self.view.status.get('work'))}")
        for node, log in self._stage.logs().items():
            parts += [f"== {node}: {self.view.machines[node]}", *log.splitlines()[-_LOG_LINES:]]
        return "\n".join(parts)

    def _add_services(self, rng: random.Random) -> None:
        for role in ("web", "db", "vip", rng.choice(["cache", POOL])):
            line = first_line(rng, role)._replace(units=UNITS[role][0])
            for node in rng.sample(NODES, 2):
                self.take(Step((service_add(self.view, node, role, line),)), "setup")

    def _note_unpins(self, step: Step) -> None:
        view = self.view._replace(machines=self._stage.machines())
        named = {action.role for action in step.actions if action.verb == "unpin"}
        unpinned = view.unheard.union(role for role in view.marked("pinned") if named & {role, ""})
        hearing = view.connected if view.has_quorum else ()
        unheard = frozenset(role for role in unpinned if set(view.working(role)).difference(hearing))
        self.view = view._replace(unheard=unheard)

    def _note_removals(self, results: list[Result]) -> None:
        warned = [
            it.action for it in results if it.action.verb == "service remove" and "unblock" in it.output
        ]
        removals = self.view.lone_removals | {(action.node, action.role) for action in warned}
        self.view = self.view._replace(lone_removals=removals)

    def _note_rescue(self, step: Step) -> None:
        view = self.view
        action = step.actions[0]
        if "--i-know-that-decisions-may-be-lost" in action.words:
            stranded = frozenset(itertools.product(set(NODES) - set(view.on), ROLES))
            self.view = view._replace(
                undissolved=frozenset(view.on) - {action.node}, stranded=view.stranded | stranded
            )
        elif action.verb == "dissolve --yes":
            self.view = view._replace(undissolved=view.undissolved - {action.node})

    def _note_stops(self, step: Step) -> None:
        view = self.view
        stops = view.stopped | {
            (action.node, action.role) for action in step.actions if action.verb == "stop"
        }
        if view.has_quorum:
            stops -= {(node, role) for role in ROLES for node in view.standbys(role)}
        stops -= {(node, role) for node, role in stops if view.machines[node].runs(role)}
        self.view = view._replace(stopped=stops)

    def _note_holders(self, results: list[Result], before: View) -> None:
        view = self.view
        pins = [it.action.role for it in results if it.action.verb == "pin" and it.exit_code == 0]
        if {"", POOL}.intersection(pins) or POOL not in before.marked("pinned"):
            view = view._replace(pinned_seats=frozenset(view.holders(POOL)))
        if view.has_quorum:
            view = view._replace(stranded=frozenset(it for it in view.stranded if view.holds_idly(*it)))
        self.view = view

    def _note_pauses(self, step: Step, before: View) -> None:
        pauses = [action.role for action in step.actions if action.verb == "pause"]
        paused = before.suspended.union(before.marked("paused"), pauses)
        self.view = self.view._replace(suspended=paused.intersection(self.view.marked("pinned")))

    def _await_rest(self) -> None:
        """A status costs much processor time, so it is asked for seldom while the machines stay the same."""
        retry_loop = Patience(self.wait_limit_s)
        for attempt in itertools.count():
            is_last = retry_loop.is_over()
            machines = self._stage.machines()
            self._look()
            _check(self._lookout.findings())
            findings = list(checkers.unrest(self.view))
            if machines != self.view.machines:
                findings.append("O5: the machines keep changing")
            if is_last or not findings:
                break
            if attempt == _LONG_WAIT:
                print(f"{time.strftime('%T')}  wait {'; '.join(findings)}", flush=True)
            self._await_change(min(_QUIET_S * 2**attempt, 3))
        _check(findings)

    def _await_change(self, limit_s: float) -> None:
        end_s = time.monotonic() + limit_s
        while time.monotonic() < end_s and self._stage.machines() == self.view.machines:
            time.sleep(_QUIET_S)

    def _look(self) -> None:
        """Asks the connected nodes in turn."""
        nodes = self.view._replace(machines=self._stage.machines()).connected
        node = nodes[next(self._turns) % len(nodes)]
        exit_code, output = self._stage.status(node)
        _check(checkers.tracebacks({f"status on {node}": output}))
        status = json.loads(next((line for line in output.splitlines() if line.startswith("{")), "{}"))
        self.view = self.view._replace(machines=self._stage.machines(), exit_code=exit_code)
        if status.get("work") and not self.view.undissolved:
            self.view = self.view._replace(status=status)


def _check(findings: Iterable[str]) -> None:
    if text := "\n".join(findings):
        raise Finding(text)
