"""Jobs with slots, as cron or a timer starts them: `polity run ROLE --slot-id N` on all nodes.

Each node asks for each slot as soon as it is up within its time, and until the slot is used. So no node asks
for a slot before the one before it is used, and each slot must be run, or its end must be told.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from polity_cli.system.clock import boottime_s
from tests.proofs.checkers.operation import Violation
from tests.real.cluster.commands import NO, OK
from tests.real.netns.supervised_runs import WORKER, SupervisedRun, SupervisedRuns

_LASTS_S = "1.5"


class SlotJobs:
    """Starts the job of each role in `periods_s` so often, on the nodes of these runs."""

    def __init__(
        self, runs: SupervisedRuns, folder: Path, periods_s: Mapping[str, float], bounds: Sequence[str]
    ) -> None:
        self._runs = runs
        self._folder = folder
        self._periods_s = periods_s
        self._bounds = bounds
        self._calls: dict[tuple[str, str], dict[str, SupervisedRun]] = {}

    def fire(self, names: Sequence[str]) -> None:
        """Lets these nodes ask for the slots of now, if they have not yet."""
        for role, period_s in self._periods_s.items():
            slot = str(int(boottime_s() / period_s))
            calls = self._calls.setdefault((role, slot), {})
            for name in names:
                if name not in calls:
                    calls[name] = self._call(name, role, slot)
                    self._runs.add(calls[name])

    def are_over(self) -> bool:
        """Whether all have ended; starts those again that were killed."""
        self._runs.restart()
        return all(run.is_over for calls in self._calls.values() for run in calls.values())

    def evaluate(self) -> str:
        """How many slots were run. Raises Violation if one was lost, or was cut off without a word."""
        finished = {(event.role, event.slot) for event in self._runs.events() if event.kind == "end"}
        told = {(role, slot): good for role in self._periods_s for slot, good in self._told(role).items()}
        missed = cut_off = 0
        for key, calls in self._calls.items():
            if key not in told:
                if len(calls) == len(self._runs.cluster.nodes) or key in finished:
                    raise Violation(f"the slot {key} was lost without a word")
                missed += 1
            elif key not in finished:
                if told[key]:
                    raise Violation(f"the slot {key} was cut off, but `polity slots` does not say so")
                cut_off += 1
        return f"{len(self._calls)} slots, {cut_off} cut off, {missed} missed, all told"

    def _told(self, role: str) -> dict[str, bool]:
        """The slots that `polity slots` lists, and whether their commands ended well."""
        answer = self._runs.cluster.nodes[0].polity("slots", role, "-n", "100", "--json")
        return {row["slot"]: row["exit_code"] == 0 for row in json.loads(answer.stdout)["slots"]}

    def _call(self, name: str, role: str, slot: str) -> SupervisedRun:
        worker = [
            sys.executable,
            "-S",
            str(WORKER),
            str(self._runs.history),
            str(self._folder / f"{role}.term"),
        ]
        words = ["run", role, "--slot-id", slot, "--wait", *self._bounds, "--", *worker, _LASTS_S]
        return SupervisedRun(self._runs.cluster[name], role, words, final=(OK, NO))
