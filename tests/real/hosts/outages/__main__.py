"""Runs the random operator on three hosts with systemd. Needs root. Exits with 1 after a finding."""

import argparse
import secrets
import sys
import time
from contextlib import closing

from tests.real.hosts.machine import Site, obstacle
from tests.real.hosts.outages.observer import Lookout
from tests.real.hosts.outages.stage import Stage
from tests.real.hosts.outages.steps import Step
from tests.real.hosts.outages.trial import Finding, OutageScenario
from tests.real.hosts.outages.view import NODES


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.real.hosts.outages", description=__doc__)
    parser.add_argument("seed", nargs="?", default=secrets.token_hex(3), help="default: a new one")
    parser.add_argument("--steps", type=int, default=100, help="default: %(default)s")
    parser.add_argument("--record", type=argparse.FileType("w"), metavar="FILE", help="save the steps")
    parser.add_argument("--replay", type=argparse.FileType(), metavar="FILE", help="take saved steps")
    args = parser.parse_args()
    if why := obstacle():
        parser.error(why)

    name = args.replay.name if args.replay else f"seed {args.seed}"
    print(name, flush=True)
    start_s = time.monotonic()
    site = Site(len(NODES), has_shared_disk=True)
    with site, closing(Stage(site)) as stage, Lookout(site) as lookout:
        trial = OutageScenario(stage, lookout, args.record)
        try:
            if args.replay:
                trial.replay(map(Step.from_json, args.replay))
            else:
                trial.run(args.seed, args.steps)
        except Finding as finding:
            print(f"{trial.evidence()}\n{name}: after {trial.steps} steps, FOUND {finding}")
            return 1
    seconds = time.monotonic() - start_s
    print(f"{name}: {trial.steps} steps and {lookout.writes.count} writes in {seconds:.0f} s, nothing found")
    return 0


if __name__ == "__main__":
    sys.exit(main())
