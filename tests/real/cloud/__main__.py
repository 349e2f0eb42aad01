"""Runs the random operator for --vote groups on real Serf agents. Exits with 1 after a finding."""

import argparse
import secrets
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.real.cloud.checkers import Violation
from tests.real.cloud.fleet import Fleet
from tests.real.cloud.group import Group
from tests.real.cloud.scenario import draw, take_step
from tests.real.cloud.steps import STEPS
from tests.support.releases import ROOT, export


def _parser():
    parser = argparse.ArgumentParser(
        prog="scripts/soak cloud",
        description=__doc__,
        epilog="steps:\n" + "\n".join(f"  {name:24} {step.__doc__}" for name, step in STEPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("seed", nargs="?", default=secrets.token_hex(3), help="default: a new one")
    parser.add_argument("--steps", type=int, default=200, help="default: %(default)s")
    parser.add_argument("--play", nargs="+", choices=STEPS, metavar="STEP", help="take these steps instead")
    parser.add_argument("--release", metavar="COMMIT", help="test this commit instead of the checkout")
    parser.add_argument("--keep-going", action="store_true", help="start a new group after a finding")
    parser.add_argument("--limit", type=int, default=120, help="seconds for a recovery; default: %(default)s")
    return parser


def _find_violation(group, seed, steps):
    """Consume numbered steps up to the first violation, and return whether there was one."""
    while steps:
        number, name = steps.pop(0)
        began_s = time.monotonic()
        try:
            take_step(group, name, f"{seed}/{number}")
        except Violation as violation:
            print(f"{number:4} {name}: FOUND {violation}\n     logs: {group.fleet.folder}", flush=True)
            return True
        print(f"{number:4} {name}: {len(group.members)} up, {time.monotonic() - began_s:.0f} s", flush=True)
    return False


def main():
    parser = _parser()
    args = parser.parse_args()
    names = args.play or draw(args.seed, args.steps)
    steps = list(enumerate(names, 1))
    findings = 0
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory() as release:
        if args.release and not export(args.release, release):
            parser.error(f"there is no commit {args.release} in this checkout")
        print(f"seed {args.seed}", flush=True)
        while steps and (args.keep_going or not findings):
            folder = Path(tempfile.mkdtemp(prefix="polity-cloud-"))
            with Fleet(folder, release if args.release else ROOT) as fleet:
                has_found = _find_violation(Group(fleet, args.limit), args.seed, steps)
            findings += has_found
            if not has_found:
                shutil.rmtree(folder)
    seconds = time.monotonic() - began_s
    print(
        f"seed {args.seed}: {len(names) - len(steps)} steps in {seconds:.0f} s, {findings or 'nothing'} found"
    )
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
