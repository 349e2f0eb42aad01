"""`python -m tests.proofs.simulation.runs SEED` simulates one schedule of runs and prints its log.

`python -m tests.proofs.simulation.runs --random COUNT` simulates many, with the seeds from `--first-seed` on,
and stops at the first that fails (exit code 1). `--weeks` simulates weeks of hourly and nightly jobs instead,
and `--beats KIND` the schedules of `heartbeats.py`.
"""

import argparse
import sys

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.heartbeats import DRAWS
from tests.proofs.simulation.runs.schedule import simulate, simulate_many
from tests.proofs.simulation.runs.week import simulate_week


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.proofs.simulation.runs", description=__doc__)
    parser.add_argument("seed", nargs="?", type=int)
    parser.add_argument("--random", type=int, metavar="COUNT", help="run this many schedules")
    parser.add_argument("--first-seed", type=int, default=0, metavar="N")
    parser.add_argument("--weeks", action="store_true", help="simulate weeks of hourly and nightly jobs")
    parser.add_argument("--beats", choices=DRAWS, help="simulate this kind of schedules with beats")
    args = parser.parse_args()
    if not args.weeks and args.random is None and args.seed is None:
        parser.error("a SEED, or --random COUNT")
    draw = DRAWS.get(args.beats)
    try:
        if args.weeks:
            first = args.first_seed if args.seed is None else args.seed
            for seed in range(first, first + (args.random or 1)):
                print(f"week {seed}: {simulate_week(seed).report}", flush=True)
        elif args.random is None:
            print(*simulate(args.seed, draw and draw(args.seed)).environment.lines, sep="\n")
        else:
            print(simulate_many(range(args.first_seed, args.first_seed + args.random), draw))
    except Violation as error:
        print(*getattr(error, "__notes__", []), f"{type(error).__name__}: {error}", sep="\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
