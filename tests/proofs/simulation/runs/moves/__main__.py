"""Sweeps scenarios, or replays one fault: `python -m tests.proofs.simulation.runs.moves --help`."""

import sys

import click

from tests.proofs.simulation.runs.moves.clusters import Outage, play
from tests.proofs.simulation.runs.moves.scenarios import SCENARIOS
from tests.proofs.simulation.runs.moves.sweep import all_outages, violations


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(SCENARIOS)))
@click.option("--every", default=1, metavar="N", help="Try only every Nth fault.")
@click.option("--replay", type=(int, str, float), metavar="STEP NODE DOWN_S", help="Show one fault's log.")
def main(names, every, replay):
    """Let each node die or reboot at each step of these scenarios, by default of all."""
    has_failed = False
    for name in names or SCENARIOS:
        if replay:
            print(*play(SCENARIOS[name], Outage(*replay)).environment.lines, sep="\n")
            continue
        steps = play(SCENARIOS[name]).counter.steps
        outages = all_outages(steps)[::every]
        found = list(violations(name, outages))
        summary = f"{name}: {len(steps)} steps, {len(outages)} faults, {len(found)} violations"
        print(summary, *found, sep="\n  ", flush=True)
        has_failed |= bool(found)
    sys.exit(has_failed)


main()
