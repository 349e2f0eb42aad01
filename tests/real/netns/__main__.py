"""`python -m tests.real.netns --minutes N --seed S` causes random faults on clusters of real agents.

It prints a line for each storm and exits with 0 when the time is up. At the first storm whose answers
contradict each other, or that does not end, it prints all evidence and exits with 1. `--runs` attacks
commands under `polity run` and judges what they recorded; with even seeds the runs take roles over by their
leases.
"""

import argparse
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from polity_cli.errors import PolityError
from tests.proofs.checkers.runs import Verdict
from tests.real.netns.namespace import obstacle
from tests.real.netns.recorded_cluster import RecordedCluster
from tests.real.netns.runs_storm import runs_storm
from tests.real.netns.storm import storm

# In some of these sizes the fast quorum is larger than the classic one, in others not.
KINDS = ((5, "agent"), (3, "agent"), (5, "hook"), (7, "agent"), (4, "agent"), (6, "agent"))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.real.netns")
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--attacks", type=int, default=44, help="how many in a storm")
    parser.add_argument("--runs", action="store_true", help="attack commands that run where a role is held")
    parser.add_argument("--seconds", type=float, default=120.0, help="how long a storm lasts, with --runs")
    given = parser.parse_args()
    reason = obstacle()
    if reason is not None:
        print(f"not here: {reason}", file=sys.stderr)
        return 1
    if given.runs:
        return runs(given.minutes, given.seed, given.seconds)
    total: Counter[str] = Counter()
    deadline = time.monotonic() + given.minutes * 60
    seed, storms = given.seed, 0
    while time.monotonic() < deadline:
        size, voters = KINDS[seed % len(KINDS)]
        title = f"seed {seed}, {size} nodes, {voters}"
        with RecordedCluster.started(size, voters, title) as field:
            try:
                bootstrapped = field.cluster["n1"].polity("found", "--expect", str(size), "--wait")
                assert bootstrapped.returncode == 0, bootstrapped
                storm(field, seed=seed, attacks=given.attacks, longest_s=2.5 if seed % 3 else 12.0)
            except (AssertionError, RuntimeError, PolityError, TimeoutError) as error:
                print(field.record.summary(), flush=True)
                print(field.evidence(), file=sys.stderr)
                print(f"{type(error).__name__}: {error}", file=sys.stderr)
                print(f"again, in the same weather: --seed {seed} --attacks {given.attacks}", file=sys.stderr)
                return 1
            print(field.record.summary(), flush=True)
            total.update(field.record.outcomes)
        seed, storms = seed + 1, storms + 1
    outcomes = ", ".join(f"{count} {word}" for word, count in sorted(total.items()))
    print(f"{storms} storms, {sum(total.values())} operations: {outcomes}; all linearizable")
    return 0


def runs(minutes: float, seed: int, seconds: float) -> int:
    """Attacks commands under `polity run`; returns the exit code."""
    deadline = time.monotonic() + minutes * 60
    first, verdicts = seed, []
    while time.monotonic() < deadline:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
            try:
                verdicts.append(
                    runs_storm(
                        Path(folder), seed=seed, seconds=seconds, take_over=seed % 2 == 0, report=_print
                    )
                )
            except (AssertionError, RuntimeError, PolityError, TimeoutError) as error:
                notes = getattr(error, "__notes__", [])
                print(f"{type(error).__name__}: {error}", *notes, sep="\n", file=sys.stderr)
                print(
                    f"again, in the same weather: --runs --seed {seed} --seconds {seconds}", file=sys.stderr
                )
                return 1
        seed += 1
    print(f"{seed - first} storms: {Verdict(*map(sum, zip(*verdicts, strict=True)))}; no two ran at once")
    return 0


def _print(text: str) -> None:
    print(text, flush=True)


if __name__ == "__main__":
    sys.exit(main())
