"""`scripts/bench fleet --part job`: cron starts one job on all nodes, with this release and the previous one.

Both use the same agents, and take turns. Each round names another minute that has just passed, so that no
round waits for the clock.
"""

import sys
import time
from statistics import median
from typing import NamedTuple

from polity_cli.core.election.timing import HEAD_START_S
from tests.bench.nodes import await_calm
from tests.real.cluster.commands import OK
from tests.real.cluster.cron_run import cron_run
from tests.support.releases import LATEST, exported

_NOISE_S = 1.0


class Round(NamedTuple):
    """The nodes that ran a slot, when its command started, and when the last `polity run` exited."""

    nodes: list[str]
    start_s: float
    end_s: float
    errors: int


def measure_job(report, nodes, rounds):
    previous = exported(LATEST, nodes.cluster.folder)
    for options in ((), ("--wait",)):
        _measure(report, nodes, rounds, options, previous)


def _measure(report, nodes, rounds, options, previous):
    now_s = time.time()
    first, *healthy, death, after = (now_s - 60 * ago for ago in range(rounds + 3, 0, -1))

    def play(at_s, group):
        """Return a round of this release, and one of the previous release."""
        new = run_slot(nodes, group, f"new{''.join(options)}", at_s, options, None)
        return new, run_slot(nodes, group, f"old{''.join(options)}", at_s, options, previous)

    play(first, nodes.nodes[-1:])
    played = [play(at_s, nodes.nodes) for at_s in healthy]
    what = f"{len(nodes.nodes)} nodes, a job{' with --wait' if options else ''}"
    _report_delay(report, f"{what}, healthy", played, _NOISE_S)
    moves = sum(new.nodes != [nodes.nodes[-1].name] for new, _ in played)
    report.at_most(f"{what}: slots that left its healthy node", moves, 0, "", f"of {rounds}")

    dead = nodes.cluster[(played[-1][0].nodes or [nodes.nodes[-1].name])[0]]
    others = [node for node in nodes.nodes if node is not dead]
    await_calm()
    dead.pause()
    dead.kill()
    played.append(play(death, others))
    _report_delay(report, f"{what}, its node has just died", played[-1:], HEAD_START_S + _NOISE_S)
    await_calm()
    played.append(play(after, others))
    _report_delay(report, f"{what}, the next slot", played[-1:], _NOISE_S)
    wrong = sum(len(new.nodes) != 1 for new, _ in played)
    detail = "ran on " + ", ".join("+".join(new.nodes) or "none" for new, _ in played)
    report.at_most(f"{what}: slots not run exactly once", wrong, 0, "", detail)
    errors = sum(new.errors for new, _ in played)
    detail = f"the previous release had {sum(old.errors for _, old in played)}"
    report.at_most(f"{what}: errors and lines of mail", errors, 0, "", detail)
    dead.start()
    nodes.sync_members()


def run_slot(nodes, group, role, at_s, options, source):
    """Run the slot of the Unix time `at_s` on the nodes in `group`, with the release in `source`, if any."""
    at = time.localtime(at_s)
    starts, mail = (nodes.cluster.folder / f"{role}-{at_s:.0f}.{kind}" for kind in ("starts", "mail"))
    arguments = (
        "run",
        role,
        "--slot",
        f"{at.tm_min} {at.tm_hour} * * *",
        *options,
        "--conflict-exit-code",
        "0",
    )
    script = f"echo $POLITY_NODE $(date +%s.%N) >>{starts}; sleep 0.5"
    with mail.open("a") as output:
        exits = cron_run(group, *arguments, "--", "sh", "-c", script, source=source, output=output)
    lines = nodes.lines(starts.name)
    start_s = float(lines[0][1]) - exits[0].started_at if lines else float("inf")
    errors = sum(it.code != OK for it in exits) + len(nodes.lines(mail.name))
    if errors:
        print(mail.read_text()[:1000], file=sys.stderr)
    return Round([node for node, _ in lines], start_s, exits[-1].after_s, errors)


def _report_delay(report, what, played, limit_s):
    new_s, old_s = (median(it.start_s for it in each) for each in zip(*played, strict=True))
    new_end_s, old_end_s = (median(it.end_s for it in each) for each in zip(*played, strict=True))
    detail = f"starts after {new_s:.1f} s instead of {old_s:.1f} s"
    detail += f"; the last node exits after {new_end_s:.1f} s instead of {old_end_s:.1f} s"
    report.at_most(f"{what}: later than the previous release", new_s - old_s, limit_s, "s", detail)
