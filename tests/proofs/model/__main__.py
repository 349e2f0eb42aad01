"""`python -m tests.proofs.model [CASE...] [--full] [--processes N]` explores cases, and prints how many
states they have.

Without names it explores the cases of CI, with `--full` also those that take minutes. A name such as
`1-3/stands` is that of a reconfiguration, here from one voter to three. Messages travel by Serf, unless
the name ends with `@direct` or `@both-ways`. The exit code is 1 if a promise is broken; the steps that break
it are printed. Names that start with `heartbeats/` are those of the timed model of beats.
"""

import argparse
import sys
import time
from collections.abc import Iterator, Sequence

from tests.proofs.model import parallel
from tests.proofs.model.heartbeats import cases as heartbeats
from tests.proofs.model.heartbeats.space import check
from tests.proofs.model.search import Result

Case = parallel.Case | heartbeats.Case
CI: tuple[Case, ...] = (*parallel.CI, *heartbeats.SMALL)
FULL: tuple[Case, ...] = (*parallel.FULL, *heartbeats.LARGE)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.proofs.model",
        description=__doc__,
        epilog=f"Cases: {_names(CI)}; with --full also {_names(FULL)}.",
    )
    parser.add_argument("cases", nargs="*", metavar="CASE")
    parser.add_argument("--full", action="store_true", help="also the cases that take minutes")
    parser.add_argument("--processes", type=int, default=2, help="default %(default)s")
    args = parser.parse_args(arguments)
    known = {case.name: case for case in (*CI, *FULL)}
    unknown = [name for name in args.cases if name not in known]
    if unknown:
        parser.error(f"there is no case {unknown[0]}; there are {', '.join(known)}")
    cases = [known[name] for name in args.cases] or [*CI, *(FULL if args.full else ())]
    return _report(cases, processes=args.processes)


def _names(cases: Sequence[Case]) -> str:
    return ", ".join(case.name for case in cases)


def _explore(cases: Sequence[Case], *, processes: int) -> Iterator[tuple[Case, str, Result]]:
    with_ballots = [case for case in cases if not isinstance(case, heartbeats.Case)]
    for case, order, result in parallel.explore_all(with_ballots, processes=processes):
        yield case, f" (ballots {case.name_order(order)}{case.bound})", result
    yield from ((case, "", check(case)) for case in cases if isinstance(case, heartbeats.Case))


def _report(cases: Sequence[Case], *, processes: int) -> int:
    """Explore these cases and print a line for each order of ballots; returns the exit code."""
    began = time.monotonic()
    states = transitions = broken = 0
    width = max(len(case.name) for case in cases)
    print(f"{'case':{width}}     states transitions  L1 runs    reads  seconds   MB  promises")
    for case, remark, result in _explore(cases, processes=processes):
        states, transitions = states + result.states, transitions + result.transitions
        print(
            f"{case.name:{width}} {result.states:10,} {result.transitions:11,} "
            f"{result.lone_runs:8,} {result.reads:8,} "
            f"{result.seconds:8.1f} {result.megabytes:4}  {'BROKEN' if result.violation else 'kept'}{remark}",
            flush=True,
        )
        if result.violation:
            broken += 1
            print(f"  {result.violation}", *(f"    {line}" for line in result.trace), sep="\n", flush=True)
    seconds = time.monotonic() - began
    print(f"{states:,} states, {transitions:,} transitions, {broken} violations, {seconds:.0f} s")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
