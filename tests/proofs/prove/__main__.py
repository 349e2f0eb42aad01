"""`scripts/prove` explores the protocol, runs random schedules of it, plants bugs in it, and prints a table.

The exit code is 1 if a promise is broken, a planted bug is not found, or a harmless change is accused.
"""

import argparse
import multiprocessing
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from types import ModuleType
from typing import NamedTuple

import pytest

from tests.proofs.model.bootstraps import cases as bootstrap_cases
from tests.proofs.model.bootstraps.space import check as check_bootstraps
from tests.proofs.model.drains import cases as drain_cases
from tests.proofs.model.drains.space import check as check_drains
from tests.proofs.model.heartbeats import cases as heartbeat_cases
from tests.proofs.model.heartbeats.space import check as check_heartbeats
from tests.proofs.model.parallel import CI, FLOORS, FULL, explore_all
from tests.proofs.model.rescues import cases as rescue_cases
from tests.proofs.model.rescues.space import check as check_rescues
from tests.proofs.model.retries import cases as retry_cases
from tests.proofs.model.retries.space import check as check_retries
from tests.proofs.model.search import Result
from tests.proofs.model.takeover import cases as takeover_cases
from tests.proofs.model.takeover.space import check as check_takeover
from tests.proofs.planted_bugs.checks import Finding, RandomRuns, RandomScripts
from tests.proofs.planted_bugs.registry import all_bugs
from tests.proofs.simulation.campaign import CHANGES, campaign, explain
from tests.proofs.simulation.runs import (
    green,
    green_bugs,
    maintenance,
    maintenance_bugs,
    managed_services,
    retry_bugs,
    status,
    status_bugs,
)
from tests.proofs.simulation.runs.heartbeats import DRAWS
from tests.proofs.simulation.runs.resource_schedules import draw_resources
from tests.proofs.simulation.runs.retries import failure_of


class Row(NamedTuple):
    """A line of the table: what was checked, how much of it, and the result."""

    what: str
    extent: str
    result: str
    is_right: bool


def _models(args: argparse.Namespace) -> Iterator[Row]:
    yield from explorations(full=args.full, jobs=args.jobs)
    yield from retries(args.retries, with_bugs=not args.without_bugs, jobs=args.jobs)
    yield from modelled("D1, D2", "drains", drain_cases, check_drains, args)
    yield from modelled("T1-T4", "take-over", takeover_cases, check_takeover, args)
    yield from modelled("B1, B2", "beats", heartbeat_cases, check_heartbeats, args)
    yield from modelled("H1-H3", "rescues", rescue_cases, check_rescues, args)
    yield from modelled("BS1-BS4", "bootstraps", bootstrap_cases, check_bootstraps, args)


def _protocol(args: argparse.Namespace) -> Iterator[Row]:
    if not args.without_bugs:
        yield from bugs(jobs=args.jobs, brief=args.brief)
    yield from schedules("S1-S3, L1: random schedules", args.schedules, jobs=args.jobs)
    yield from schedules(
        "S1-S3, S5, L1: random reconfigurations", args.changes, jobs=args.jobs, shape=CHANGES
    )
    yield from scripts(args.scripts)


def _work(args: argparse.Namespace) -> Iterator[Row]:
    yield from heartbeats(args.beats, jobs=args.jobs)
    yield from service_groups(args.ties, jobs=args.jobs)
    yield from outages(args.status, with_bugs=not args.without_bugs, jobs=args.jobs)
    yield from evidence(args.green, with_bugs=not args.without_bugs, jobs=args.jobs)
    yield from drains(args.drains, with_bugs=not args.without_bugs, jobs=args.jobs)


PARTS = {"models": _models, "protocol": _protocol, "work": _work}


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/prove", description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, help="run only this part (default: all)")
    parser.add_argument(
        "--schedules", type=int, default=100_000, help="random schedules (default %(default)s)"
    )
    parser.add_argument(
        "--changes", type=int, default=600, help="... in which the electorate changes (default %(default)s)"
    )
    parser.add_argument("--scripts", type=int, default=1000, help="random scripts (default %(default)s)")
    parser.add_argument(
        "--beats", type=int, default=50, help="random runs with beats, of each kind (default %(default)s)"
    )
    parser.add_argument("--full", action="store_true", help="also explore the cases that take minutes")
    parser.add_argument("--retries", type=int, default=100, help="random retries (default %(default)s)")
    parser.add_argument("--status", type=int, default=30, help="random outages (default %(default)s)")
    parser.add_argument(
        "--drains", type=int, default=50, help="random drains and pauses (default %(default)s)"
    )
    parser.add_argument(
        "--green", type=int, default=1000, help="random faults before a kill (default %(default)s)"
    )
    parser.add_argument("--ties", type=int, default=100, help="random faults of ties (default %(default)s)")
    parser.add_argument("--brief", action="store_true", help="do not print how each bug shows itself")
    parser.add_argument("--without-bugs", action="store_true", help="plant no bugs; the test suite does")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per core)"
    )
    args = parser.parse_args()
    began = time.monotonic()
    rows: list[Row] = []
    for name in args.part or PARTS:
        for row in PARTS[name](args):
            print(f"[{time.monotonic() - began:5.0f} s] {row.what}: {row.extent}: {row.result}", flush=True)
            rows.append(row)
    print()
    _print_table(rows)
    wrong = sum(not row.is_right for row in rows)
    print(f"{len(rows)} lines, {wrong} of them wrong, {time.monotonic() - began:.0f} s")
    return 1 if wrong else 0


def explorations(*, full: bool, jobs: int) -> Iterator[Row]:
    """Every state of the model checkers' cases; a row for each order of ballots."""
    states: Counter[str] = Counter()
    cases = [*CI, *(FULL if full else ())]
    for case, order, result in explore_all(cases, processes=jobs):
        states[case.name] += result.states
        if result.violation:
            print(result.violation, *(f"    {line}" for line in result.trace), sep="\n")
        yield Row(
            f"{case.promises}, {case.name_order(order)}{case.bound}",
            f"{result.states:,} states",
            "BROKEN" if result.violation else "kept",
            not result.violation,
        )
    few = [case.name for case in cases if states[case.name] < FLOORS[case.name]]
    if few:
        yield Row(f"explored: {', '.join(few)}", "fewer states than there are", "INCOMPLETE", False)


def modelled(
    promises: str, name: str, model: ModuleType, check: Callable[..., Result], args: argparse.Namespace
) -> Iterator[Row]:
    """Every state of a model's cases, and the bugs that are planted in that model."""
    states = model.LARGE | model.SMALL
    cases = [*states, *(() if args.without_bugs else model.BUGS)]
    with multiprocessing.get_context("fork").Pool(args.jobs, maxtasksperchild=1) as pool:
        for case, found in zip(cases, pool.imap(check, cases, chunksize=1), strict=True):
            if found.violation and not (case.bug and args.brief):
                print(f"\n{case.name}: {found.violation}", *(f"    {line}" for line in found.trace), sep="\n")
            extent = f"{found.states:,} states"
            if case.bug:
                is_found = found.violation.startswith(model.BUGS[case])
                result = f"found by the model ({name})" if is_found else "NOT FOUND"
                yield Row(f"bug: {case.name}", extent, result, is_found)
            else:
                result = (
                    "BROKEN" if found.violation else "INCOMPLETE" if found.states < states[case] else "kept"
                )
                yield Row(
                    f"{promises}, {name}: {case.name.removeprefix(f'{name}/')}",
                    extent,
                    result,
                    result == "kept",
                )


def schedules(what: str, count: int, *, jobs: int, shape: str | None = None) -> Iterator[Row]:
    totals, failure, seconds = campaign(0, count, jobs=jobs, shape=shape)
    print(totals)
    if failure is not None:
        print(explain(failure))
    yield Row(
        f"{what}, {totals.schedules / seconds:.0f} per second",
        f"{totals.schedules:,} schedules",
        "BROKEN" if failure else "kept",
        failure is None and totals.schedules == count,
    )


def scripts(count: int) -> Iterator[Row]:
    found = RandomScripts(count).run()
    if found.violation:
        print(*found.trace, found.violation, sep="\n")
    result = "BROKEN" if found.violation else "kept"
    yield Row("S1-S3, S5: random scripts about a forgotten role", found.effort, result, not found.violation)


def heartbeats(count: int, *, jobs: int) -> Iterator[Row]:
    checks = [RandomRuns(draw, count) for draw in DRAWS.values()]
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        for name, found in zip(DRAWS, pool.imap(RandomRuns.run, checks), strict=True):
            if found.violation:
                print(*found.trace, found.violation, sep="\n")
            result = "BROKEN" if found.violation else "kept"
            yield Row(f"S6, T2-T5: random runs with beats, {name}", found.effort, result, not found.violation)


def service_groups(count: int, *, jobs: int) -> Iterator[Row]:
    draws = {
        "faults": managed_services.draw,
        "pins and replacements": managed_services.draw_care,
        "disk pins": managed_services.draw_disk,
        "members": draw_resources,
    }
    for name, draw in draws.items():
        with multiprocessing.get_context("fork").Pool(jobs) as pool:
            failures = pool.imap(partial(managed_services.failure_of, draw=draw), range(count))
            failure = next(filter(None, failures), "")
        if failure:
            print(failure)
        result = "BROKEN" if failure else "kept"
        yield Row(f"G1-G7, M1-M6: ties, {name}", f"{count:,} schedules", result, not failure)


def bugs(*, jobs: int, brief: bool) -> Iterator[Row]:
    """Every check of every planted bug, each in a process of its own."""
    planted = [(name, i) for name, bug in all_bugs().items() for i in range(len(bug.checks))]
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=1) as pool:
        findings = pool.imap(partial(_find, with_trace=not brief), planted, chunksize=1)
        for (name, i), found in zip(planted, findings, strict=True):
            bug = all_bugs()[name]
            if found.violation and not brief:
                print(f"\n{name}: {found.violation}", *(f"    {line}" for line in found.trace), sep="\n")
            if bug.is_harmless:
                result = "ACCUSED" if found.violation else "not accused"
                yield Row(f"harmless: {name}", found.effort, result, not found.violation)
            else:
                result = f"found by {bug.checks[i].name}" if found.violation else "NOT FOUND"
                yield Row(f"bug: {name}", found.effort, result, bool(found.violation))


def retries(count: int, *, with_bugs: bool, jobs: int) -> Iterator[Row]:
    """Every state of the retries' model, random faults in the shipped code, and the bugs in both."""
    states = retry_cases.LARGE | retry_cases.SMALL
    cases = [*states, *(retry_cases.BUGS if with_bugs else ())]
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        for case, found in zip(cases, pool.imap(check_retries, cases), strict=True):
            extent = f"{found.states:,} states"
            if case.bug:
                is_found = found.violation.startswith(retry_cases.BUGS[case]) and retry_bugs.is_found(
                    case.bug
                )
                result = "found by the retries' model and in the shipped code" if is_found else "NOT FOUND"
                yield Row(f"bug: {case.name}", extent, result, is_found)
                continue
            if found.violation:
                print(f"\n{case.name}: {found.violation}", *(f"    {line}" for line in found.trace), sep="\n")
            result = "BROKEN" if found.violation else "INCOMPLETE" if found.states < states[case] else "kept"
            yield Row(f"A1, A2, retries: {case.name}", extent, result, result == "kept")
        failure = next(filter(None, pool.imap(failure_of, range(count))), "")
    if failure:
        print(failure)
    yield Row(
        "A1-A4, L: random retries", f"{count:,} schedules", "BROKEN" if failure else "kept", not failure
    )


def outages(count: int, *, with_bugs: bool, jobs: int) -> Iterator[Row]:
    """`polity status` beside what really runs: each fault by itself, random faults, and planted bugs."""
    scripts = [*(status.Script(((fault,),)) for fault in status.Fault), *range(count)]
    names = list(status_bugs.BUGS) * with_bugs
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        for name, is_found in zip(names, pool.imap(status_bugs.is_found, names), strict=True):
            yield Row(f"bug: {name}", "1 schedule", "found" if is_found else "NOT FOUND", is_found)
        failure = next(filter(None, pool.imap(status.failure_of, scripts)), "")
    if failure:
        print(failure)
    result = "BROKEN" if failure else "kept"
    yield Row("ST1-ST3: the status under faults", f"{len(scripts):,} schedules", result, not failure)


def evidence(count: int, *, with_bugs: bool, jobs: int) -> Iterator[Row]:
    """A kill after each green status, and after each drain that succeeds."""
    names = list(green_bugs.BUGS) * with_bugs
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        for name, is_found in zip(names, pool.imap(green_bugs.is_found, names), strict=True):
            yield Row(f"bug: {name}", "1 schedule", "found" if is_found else "NOT FOUND", is_found)
        results = pool.map(green.result_of, range(count), chunksize=5)
    if failure := next((failure for _, failure in results if failure), ""):
        print(failure)
    outcomes = Counter(outcome for found, _ in results for outcome in found)
    extent = ", ".join([f"{count:,} schedules", *(f"{n} {outcome}" for outcome, n in outcomes.most_common())])
    yield Row("V1-V4: green and drained, at their word", extent, "BROKEN" if failure else "kept", not failure)


def drains(count: int, *, with_bugs: bool, jobs: int) -> Iterator[Row]:
    """The shipped drains and pauses: planted bugs, and random faults."""
    names = list(maintenance_bugs.PLANTED) * with_bugs
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        for name, is_found in zip(names, pool.imap(maintenance_bugs.is_found, names), strict=True):
            result = "found in the shipped code" if is_found else "NOT FOUND"
            yield Row(f"bug: {name}", "1 schedule", result, is_found)
        failure = next(filter(None, pool.imap(maintenance.failure_of, range(count))), "")
        nested = pool.imap(partial(maintenance.failure_of, nested=True), range(count))
        failure = failure or next(filter(None, nested), "")
    if failure:
        print(failure)
    result = "BROKEN" if failure else "kept"
    yield Row("D1-D4, P1, P2, L: random drains and pauses", f"{2 * count:,} schedules", result, not failure)


def _find(planted: tuple[str, int], *, with_trace: bool) -> Finding:
    name, i = planted
    bug = all_bugs()[name]
    with pytest.MonkeyPatch.context() as patch:
        bug.plant(patch)
        return bug.checks[i].run(with_trace=with_trace)


def _print_table(rows: list[Row]) -> None:
    what, extent = max(len(row.what) for row in rows), max(len(row.extent) for row in rows)
    for row in rows:
        print(f"{row.what:{what}}  {row.extent:>{extent}}  {row.result}")


if __name__ == "__main__":
    sys.exit(main())
