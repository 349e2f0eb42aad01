"""Finds out which tests reach each statement, and runs those against a mutant."""

import ast
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path

import pytest

from tests.proofs.mutation import child, store
from tests.proofs.mutation.functions import Function, digest, replace, trace

_NO_TIMEOUT_S = 0.2
"""A test that fails this soon has not run into a timeout."""


@dataclass
class Mutant:
    code: str
    outcomes: dict[str, str] = field(default_factory=dict)
    """The outcome of each test that has run against it."""

    def changed_line(self, function: Function) -> int:
        pairs = zip_longest(function.code.splitlines(), self.code.splitlines())
        return next(number for number, (old, new) in enumerate(pairs, 1) if old != new)

    def statement(self, function: Function) -> int:
        """Returns the line of a statement that runs whenever the change can have an effect."""
        line = self.changed_line(function)
        # A signature or a `case` concerns the whole function, which its first statement stands for.
        is_case = function.code.splitlines()[line - 1].lstrip().startswith("case ")
        if line == 1 or is_case or line not in function.source_lines:
            return sorted(function.source_lines)[1]
        return line


class Suite:
    """The collected tests. A test's name includes a digest of its file, so an edited test counts as new."""

    def __init__(self, items: list[pytest.Item]) -> None:
        versions = {path: digest(path.read_text()) for path in {item.path for item in items}}
        self._items = {f"{versions[item.path]} {item.nodeid}": item for item in items}
        self._baseline: dict[str, child.Result] = {}
        self._reaching: dict[tuple[str, int], list[str]] = defaultdict(list)
        self._catches: Counter[tuple[str, str]] = Counter()

    def measure(self, functions: list[Function]) -> list[str]:
        """Runs the tests without a mutant, and returns those that are left out because they do not pass."""
        paths = {function.path for function in functions}
        keys = {function.key for function in functions}
        traced_paths, results = store.load("baseline") or (set(), {})
        if not paths <= traced_paths:
            results = {}
        known = {key for result in results.values() for key, _ in result.reached}
        changed = {key for key in known - keys if key.partition(":")[0] in paths}
        results = {
            test: result
            for test, result in results.items()
            if result.outcome == "passed" and not any(key in changed for key, _ in result.reached)
        }

        def trace_all() -> None:
            for function in functions:
                trace(function, child.reached.add)

        while missing := [test for test in self._items if test not in results]:
            print(f"{len(missing)} tests have yet to run without a mutant", flush=True)
            limits = {self._items[test]: child.STALL_S for test in missing[:500]}
            results.update(zip(missing, child.run_tests(limits, trace_all), strict=False))
            store.save("baseline", (paths, results))

        self._baseline = results
        for test in self._items:
            for statement in results[test].reached:
                self._reaching[statement].append(test)
        return [item.nodeid for test, item in self._items.items() if results[test].outcome != "passed"]

    def _catchers(self, mutant: Mutant) -> set[str]:
        return {
            test for test, outcome in mutant.outcomes.items() if outcome == "failed" and test in self._items
        }

    def verdict(self, function: Function, mutant: Mutant) -> str:
        if self._catchers(mutant):
            return "caught"
        outcomes = {mutant.outcomes.get(test) for test in self._tests_for(function, mutant)}
        if not outcomes:
            return "not reached"
        if "stalled" in outcomes:
            return "stalled"
        return "over budget" if None in outcomes else "survived"

    def check(self, function: Function, mutant: Mutant, budget_s: float) -> None:
        """Runs the tests that the mutant has not met yet, until one catches it or the budget is spent."""
        if not self._catchers(mutant):
            self._run(function, mutant, budget_s)
        self._catches.update((function.path, test) for test in self._catchers(mutant))

    def _run(self, function: Function, mutant: Mutant, budget_s: float) -> None:
        tests = []
        for test in self._ordered(function, self._tests_for(function, mutant)):
            if test not in mutant.outcomes and budget_s > 0:
                budget_s -= self._cost_s(test)
                tests.append(test)

        def mutate() -> None:
            replace(function, ast.parse(mutant.code))

        while tests and not self._catchers(mutant):
            for result in child.run_tests(self._cpu_limits(tests), mutate):
                test = tests.pop(0)
                mutant.outcomes[test] = result.outcome
                is_proven = self._catches[function.path, test] and result.wall_s < _NO_TIMEOUT_S
                if result.outcome == "failed" and not is_proven:
                    mutant.outcomes[test] = self._confirm(test, mutate)
                if result.outcome == "stalled":
                    return

    def _confirm(self, test: str, mutate) -> str:
        """Rules out load and earlier tests: alone, the test must pass without the mutant and fail with it."""
        limits = self._cpu_limits([test])
        if child.run_tests(limits)[0].outcome != "passed":
            return "unreliable"
        return child.run_tests(limits, mutate)[0].outcome

    def _cpu_limits(self, tests: list[str]) -> dict[pytest.Item, float]:
        return {self._items[test]: 2 + 5 * self._baseline[test].cpu_s for test in tests}

    def _tests_for(self, function: Function, mutant: Mutant) -> list[str]:
        return self._reaching[function.key, mutant.statement(function)]

    def _ordered(self, function: Function, tests: list[str]) -> list[str]:
        """Puts the tests first that are fast, close to the function, and take a new path through it."""
        source = Path(function.path)
        statements = frozenset((function.key, line) for line in function.source_lines)
        spent_s, rank = Counter(), {}
        for test in sorted(tests, key=self._cost_s):
            path = self._items[test].path
            similar = path, statements & self._baseline[test].reached
            spent_s[similar] += self._cost_s(test)
            if catches := self._catches[function.path, test]:
                rank[test] = self._cost_s(test) / (30 * catches)
            elif source.stem in path.stem:
                rank[test] = spent_s[similar] / 30
            elif source.parent.name == path.parent.name:
                rank[test] = spent_s[similar] / 5
            else:
                rank[test] = spent_s[similar]
        return sorted(tests, key=rank.get)

    def _cost_s(self, test: str) -> float:
        """Mostly counts CPU time, because the elapsed time depends on the load during the baseline."""
        return self._baseline[test].cpu_s + self._baseline[test].wall_s / 20
