"""Replays one random schedule and prints its transcript: `python -m tests.proofs.simulation SEED SHAPE`.

A schedule that breaks a promise is shortened first; `--full` prints all of it. The exit code is then 1.

`--random COUNT` runs many schedules, with the seeds from `--first-seed` on, and `--minutes M` as many as
there is time for. Each has the next of all shapes; with `--changes`, the next of those in which the
voter list changes. Both stop at the first schedule that fails, and print how to replay it.
"""

import argparse
import os
import sys
import time

from tests.proofs.simulation.campaign import CHANGES, Failure, Totals, campaign, explain
from tests.proofs.simulation.random_schedule import RandomSchedule
from tests.proofs.simulator.voter_lists import CHANGING, FIXED


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.proofs.simulation",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("seed", nargs="?", type=int, metavar="SEED")
    parser.add_argument(
        "shape",
        nargs="?",
        choices=[*FIXED, *CHANGING],
        metavar="SHAPE",
        help=f"how many voters there are, or how they change: {', '.join((*FIXED, *CHANGING))}",
    )
    parser.add_argument("--changes", action="store_true", help="change the electorate in each schedule")
    parser.add_argument("--full", action="store_true", help="do not shorten a schedule that fails")
    parser.add_argument("--random", type=int, metavar="COUNT", help="run this many schedules")
    parser.add_argument("--minutes", type=float, help="run schedules for this long")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count() or 1, help="processes (default: one per core)"
    )
    parser.add_argument(
        "--first-seed",
        type=int,
        metavar="N",
        help="default: 0; with --minutes, seeds that no earlier run used",
    )
    args = parser.parse_args()
    if args.random is not None or args.minutes is not None:
        return _run_many(args)
    if args.seed is None or args.shape is None:
        parser.error("give a SEED and a SHAPE, or --random COUNT")
    return _run_one(args.seed, args.shape, full=args.full)


def _run_one(seed: int, shape: str, *, full: bool) -> int:
    schedule = RandomSchedule(seed, shape)
    lines = schedule.checker.transcript = []
    try:
        schedule.run()
    except Exception as error:  # noqa: BLE001 - any exception is a failure
        failure = Failure(seed, shape, f"{type(error).__name__}: {error}")
        print(*lines if full else [explain(failure)], failure.error if full else "", sep="\n")
        return 1
    print(*lines, sep="\n")
    return 0


def _run_many(args: argparse.Namespace) -> int:
    printed_s = 0.0
    first = args.first_seed
    if first is None:
        first = 0 if args.minutes is None else int(time.time()) * 1_000_000

    def progress(totals: Totals, seconds: float) -> None:
        nonlocal printed_s
        if args.minutes is not None and seconds >= printed_s + 10:
            printed_s = seconds
            print(f"{seconds:6.0f} s: {totals.schedules} schedules, no failure", file=sys.stderr, flush=True)

    totals, failure, seconds = campaign(
        first,
        args.random,
        jobs=args.jobs,
        minutes=args.minutes,
        shape=CHANGES if args.changes else args.shape,
        progress=progress,
    )
    print(
        f"{totals.schedules} schedules in {seconds:.1f} s: {totals.schedules / seconds:.0f} per second "
        f"with {args.jobs} processes"
    )
    print(totals)
    if failure is None:
        print("no promise was broken")
        return 0
    print(f"\nseed {failure.seed} FAILS", explain(failure), sep="\n")
    return 1


if __name__ == "__main__":
    sys.exit(main())
