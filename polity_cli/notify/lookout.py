"""Reads the status for the notifications, in a thread, because a read may hang with the disk."""

from concurrent.futures import Future
from math import inf
from time import monotonic

from polity_cli.config.settings import Settings
from polity_cli.errors import NoQuorum, NotFounded
from polity_cli.notify.notifier import ROUND_S
from polity_cli.notify.takeovers import take_overs
from polity_cli.notify.tracker import NO_QUORUM, NO_STATUS, Retries, Sight
from polity_cli.status.status import Status, View
from polity_cli.status.work import Level, Problem
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

_HUNG_S = 30.0
"""More than the time limits of all steps of a read together."""
_BY_SERF_S = 10.0
"""The pause between reads that need Serf's queries, each of which starts a process on a node with a hook."""


class Lookout:
    def __init__(self, settings: Settings, node: str, stop: Stop) -> None:
        self._node = node
        self._stop = stop
        self._status = Status(settings, is_constant=True)
        self._view: View | None = None
        self._reading: Future[Sight | None] | None = None
        self._began_s = self._due_s = -inf
        self._bugs = 0

    def look(self, *, is_wanted: bool) -> Sight | None:
        """Return what is new, or None. Call this in each round, so that no result grows old."""
        if self._reading is None:
            if not is_wanted or monotonic() < self._due_s:
                return None
            self._reading, self._began_s = run_in_thread("notify status", self._read), monotonic()
            self._stop.wait(ROUND_S, until=self._reading)
        if not self._reading.done():
            is_hung = monotonic() >= self._began_s + _HUNG_S
            return self._blind("the read hangs, perhaps with the disk") if is_hung else None
        reading, self._reading = self._reading, None
        if (bug := reading.exception()) is not None:
            self._bugs += 1
            logger.error("notify: cannot read the status", exc_info=bug, extra=occurrence(self._bugs))
            return self._blind("the agent's log has the error")
        return reading.result()

    def _read(self) -> Sight | None:
        if (view := self._status.read()) is self._view:
            return None  # from the cache, so it confirms nothing
        self._view = view
        if isinstance(view.error, NotFounded) or _has_hooks(view):
            self._due_s = monotonic() + _BY_SERF_S
        if isinstance(view.error, NotFounded):
            return Sight()
        if isinstance(view.error, NoQuorum):
            text = f"{self._node} reaches no quorum: {view.error.lack or view.error}"
            hint = "work stops without a quorum. `polity voters` shows which voters to bring back"
            return Sight(obstacle=Problem(Level.ERROR, NO_QUORUM, None, text, hint, self._node))
        if view.work is None:
            return self._blind(str(view.error))
        work = view.work
        if view.error is not None:  # two polities: this node's own still shows its work
            split = Problem(Level.ERROR, NO_STATUS, None, str(view.error), view.error.hint)
            work = work._replace(problems=[split, *work.problems])
        return Sight(
            work,
            take_overs=list(take_overs(view.facts, view.changes)),
            reports={it["node"]: it["has_report"] for it in view.data["nodes"]},
            retries=_retries(view),
            voters=_count_voters(view),
        )

    def _blind(self, why: str) -> Sight:
        text = f"{self._node} cannot tell whether the work is being done: {why}"
        hint = f"run `polity doctor` on {self._node}"
        return Sight(obstacle=Problem(Level.ERROR, NO_STATUS, None, text, hint, self._node))


def _retries(view: View) -> dict[str, Retries]:
    """If nodes differ, the most retries count, because any node may make the next attempt."""
    jobs = (it for report in view.reports.values() for it in report.work if it.retries)
    return dict(sorted((it.role, Retries(it.retries, it.retry_delay_s)) for it in jobs))


def _count_voters(view: View) -> int:
    """Return the number of voters. If two polities meet, that is unknown, and all nodes count."""
    electorate = view.data["electorate"]
    return int(electorate["population"]) if electorate else len(view.data["nodes"])


def _has_hooks(view: View) -> bool:
    voters = view.data["electorate"]["voters"] if view.work and view.data["electorate"] else ()
    return any(it["answers"] and it["can_write"] is None for it in voters)
