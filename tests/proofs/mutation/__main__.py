"""Injects one small bug at a time, and lists those that the quick tests do not catch."""

import argparse
import gc
import math
import os
import shutil
import sys
from collections import Counter
from itertools import product
from pathlib import Path

import pytest
from hypothesis import Phase, given, settings, strategies

from tests.proofs.mutation import store, targets
from tests.proofs.mutation.functions import Function, functions_in, namespace_of
from tests.proofs.mutation.mutants import mutants_of
from tests.proofs.mutation.suite import Mutant, Suite
from tests.proofs.simulation.quick import QUICK_SIMULATIONS
from tests.support.imports import TIERS


class MutationRun:
    """A pytest plugin that takes over once the tests have been collected."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._options = options

    def pytest_sessionstart(self) -> None:
        # Any failing example will do, so none is minimised.
        settings.register_profile(
            "mutate", settings.get_profile("seeded"), phases=[Phase.explicit, Phase.generate]
        )
        settings.load_profile("mutate")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("cannot collect the tests")
        # The default files are always traced, so that runs for some of them share one baseline.
        functions = {path: list(functions_in(path)) for path in {*targets.FILES, *self._options.files}}
        traced = [function for each in functions.values() for function in each]
        _warm_up(traced)
        suite = Suite(session.items)
        for test in suite.measure(traced):
            print(f"left out, because it fails without a mutant: {test}")
        gc.freeze()
        total = Counter()
        for path in self._options.files:
            counts = Counter()
            for function, kind in product(functions[path], self._options.kinds):
                counts += self._check(suite, function, kind)
            print(f"{path}: {_summary(counts)}", flush=True)
            total += counts
        print(f"total: {_summary(total)}")
        return True

    def _check(self, suite: Suite, function: Function, kind: str) -> Counter:
        key = f"{kind}/{function.key}"
        mutants = store.load(key)
        if mutants is None:
            mutants = [Mutant(code) for code in mutants_of(function.code, kind)]
        counts = Counter()
        for mutant in mutants:
            suite.check(function, mutant, self._options.budget)
            verdict = suite.verdict(function, mutant)
            counts[verdict] += 1
            if verdict != "caught":
                _show(function, mutant, verdict)
        store.save(key, mutants)
        return counts


def _warm_up(functions: list[Function]) -> None:
    """Does what each forked process would otherwise repeat: imports, and Hypothesis's scan of the source."""
    for function in functions:
        namespace_of(function)
    given(strategies.text())(lambda text: None)()


def _show(function: Function, mutant: Mutant, verdict: str) -> None:
    line = mutant.changed_line(function)
    source_line = function.source_lines.get(line, function.source_lines[1])
    print(f"{function.path}:{source_line}: {function.name}: {verdict}")
    old, new = function.code.splitlines(), mutant.code.splitlines()
    print(f"  - {old[line - 1].strip()}", flush=True)
    if len(new) == len(old):  # Otherwise, a whole `case` was removed.
        print(f"  + {new[line - 1].strip()}", flush=True)


def _summary(counts: Counter) -> str:
    if not counts:
        return "no mutants"
    rest = "".join(f", {count} {verdict}" for verdict, count in sorted(counts.items()) if verdict != "caught")
    return f"{counts['caught']} of {counts.total()} caught ({counts['caught'] / counts.total():.1%}){rest}"


def _source_file(text: str) -> str:
    for path in (os.path.relpath(text), os.path.relpath(Path("polity_cli", text))):
        if path.startswith("polity_cli/") and path.endswith(".py") and os.path.isfile(path):
            return path
    raise argparse.ArgumentTypeError(f"{text!r} is not a source file; use a path such as {targets.FILES[0]}")


def _tests_for(files: list[str]) -> list[str]:
    packages = targets.TESTED_PACKAGES | {_package_of(path) for path in files if path not in targets.FILES}
    candidates = [Path("tests", name) for name in sorted(packages)]
    return [str(path) for path in [*candidates, *sorted(QUICK_SIMULATIONS)] if path.exists()]


def _package_of(path: str) -> str:
    """Return the path, relative to `tests/`, of the tests for this source file."""
    _, first, *rest = Path(path).parts
    if first in TIERS:
        return f"{first}/{rest[0]}"
    elsewhere = {"api.py": "library", "hook.py": "agent", "preload.py": "compatibility/test_preload.py"}
    return elsewhere.get(first, first if rest else f"test_{first}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/mutate", description=__doc__)
    add = parser.add_argument
    add(
        "files",
        nargs="*",
        type=_source_file,
        default=targets.FILES,
        metavar="FILE",
        help="default: the code that decides who wins",
    )
    add(
        "--arguments",
        dest="kinds",
        action="store_const",
        const=["arguments"],
        default=["logic", "operands"],
        help="omit optional arguments instead of changing the logic",
    )
    add(
        "--operands",
        dest="kinds",
        action="store_const",
        const=["operands"],
        help="change the logic only by dropping an operand of `and` or `or`",
    )
    add(
        "--tests",
        action="append",
        metavar="PATH",
        help="use only the quick tests in this file or directory; can be repeated",
    )
    add(
        "--budget",
        type=float,
        default=math.inf,
        metavar="SECONDS",
        help="limit the tests for each mutant; the next run continues with the rest",
    )
    add("--fresh", action="store_true", help=f"discard the earlier results in {store.FOLDER}")
    options = parser.parse_args()
    if options.fresh:
        shutil.rmtree(store.FOLDER, ignore_errors=True)

    tests = options.tests or _tests_for(options.files)
    quiet = ["-qq", "--capture=sys", "--tb=native", "--assert=plain", "-p", "no:cacheprovider"]
    return pytest.main([*quiet, "-m", "not slow and not serf", *tests], plugins=[MutationRun(options)])


if __name__ == "__main__":
    sys.exit(main())
