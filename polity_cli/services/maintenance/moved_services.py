"""Tracks the services that have left a drained node until each is stable elsewhere (`arrival.py`).

A drain is responsible for the services that it moved, for those moved by an earlier attempt at the same
drain, and for those that leave the node for any other reason in the meantime.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise, takewhile
from typing import NamedTuple

from polity_cli.core.client.session import TENURES, Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.endings import NOT_STARTED, Cause
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import PAUSED, VACANT, Tenure
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.monitoring.view.queues import read_queue_view
from polity_cli.monitoring.view.reader import Depth, read_view
from polity_cli.monitoring.view.standbys import waiting
from polity_cli.roles.run.waiting.spread import services_in
from polity_cli.services.maintenance.arrival import TargetStartup, reporting_nodes
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline
from polity_cli.services.maintenance.wording import EvacuationWording, drain_wording
from polity_cli.system.clock import Deadline

_SETTLED_S = 300
"""The longest term that counts as a failed start. Failing health checks end a start within this time."""


class Failure(NamedTuple):
    """The reason why a drain failed.

    `was_settled` means that the service may already have been stable elsewhere, so maintenance on the node
    may have begun.
    """

    text: str
    arrival: TargetStartup
    was_settled: bool


class MovedServices:
    """The services that have left `node`. `failure` is set once one of them will not come up."""

    def __init__(self, node: str, wording: EvacuationWording | None = None) -> None:
        self.wording = wording or drain_wording(node)
        self.startups: dict[str, TargetStartup] = {}
        self.failure: Failure | None = None
        self._node = node
        self._held_terms: dict[str, int] = {}
        """The term of each service that the node held at the previous poll."""
        self._returned: dict[str, TargetStartup] = {}
        """The services that had left the node, and whose role it holds again."""
        self._without_standby: list[str] = []
        self._settled: set[str] = set()
        """The services that were moved by an earlier drain which may have reported success."""

    @property
    def doubts(self) -> list[str]:
        """Warnings about services that are down, or are not confirmed to be up."""
        down = [
            f"{seat} had already stopped on {self._node}, and has no standby"
            for seat in self._without_standby
        ]
        return [*down, *(startup.doubt for startup in self.startups.values() if startup.doubt)]

    def fail(self, seat: str, text: str) -> None:
        self.failure = Failure(text, self.startups[seat], seat in self._settled)

    def note_held(self, held: Mapping[str, Tenure]) -> None:
        """Suspend the tracking of a service for as long as the node holds it.

        A recall may not have taken effect, or the role may have been transferred back by force. A run on a
        drained node may also acquire a role and release it immediately, in which case the drain is still
        responsible for that service.
        """
        for seat, tenure in held.items():
            startup = self.startups.pop(seat, None)
            if startup is not None and tenure.term > startup.after_term:
                self._returned[seat] = startup
        for seat in sorted(self._returned.keys() - held.keys()):
            self.startups.setdefault(seat, self._returned.pop(seat))

    def poll_startups(self, session: Session, *, is_last: bool) -> Obstacle | None:
        """Return an obstacle until every service is up or, if `is_last` is set, stable."""
        for seat, startup in self.startups.items():
            if startup.is_stable and not is_last:
                continue
            obstacle = startup.look(session)
            if obstacle is None:
                continue
            if startup.failure:
                self.fail(seat, f"{seat} did not come up on another node: {startup.failure}")
                return None
            if is_last or not startup.is_up:
                text = f"{self.wording.state}, but must stay up: {obstacle.text}"
                return Obstacle(text, obstacle.hint + f". {self.wording.undo_hint}")
        return None

    def track_earlier_moves(self, session: Session) -> None:
        """Track the services moved by an earlier drain, which may have exited before they were up."""
        tenures = read_active(session, operation_deadline())
        marks = session.tenures(mark_of(self._node), deadline=operation_deadline())
        drained_at = min((mark.at for mark in takewhile(lambda mark: mark.holder, marks)), default=0)
        self.track_moves_since(session, tenures, drained_at)

    def track_moves_since(self, session: Session, tenures: Mapping[str, Tenure], drained_at: int) -> None:
        """Track the services that have left the node since it stopped taking work, at this Unix time."""
        for seat, tenure in services_in(tenures).items():
            if tenure.holder == self._node:
                continue
            log = session.tenures(seat, current=tenure, deadline=operation_deadline())
            if since_move := self._terms_since_move(tenure, log, drained_at):
                self._adopt(session, seat, since_move, tenures)

    def _terms_since_move(
        self, tenure: Tenure, log: list[HistoryEntry], drained_at: int
    ) -> list[HistoryEntry]:
        """Return the log entries since the service left the node, or none if no drain is responsible."""
        ends = [
            end for end, run in pairwise(log) if run.holder == self._node and not _was_released_unstarted(end)
        ]
        if not ends:
            is_before_log = len(log) == TENURES and log[-1].at >= drained_at
            return log if is_before_log else []
        end = ends[0]
        # The move may belong to a much earlier drain, but the timestamps may also come from a wrong clock.
        is_moved = end.ending.cause is Cause.DRAINED
        is_start_expected = is_moved and (tenure.exit_code != 0 or log[0].at >= drained_at)
        # The log entry has no reason if a competing proposer completed the proposal.
        if is_start_expected or (end.at >= drained_at and (_has_failed(end) or not end.reason)):
            return [entry for entry in log if entry.term >= end.term]
        return []

    def track_unplanned_moves(
        self, session: Session, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None
    ) -> None:
        """Follow the services that left the node without a planned move, for example in a crash or reboot.

        The drain mark keeps them from returning, so the drain is complete only when they are up elsewhere.
        """
        for seat, term in self._held_terms.items():
            tenure = tenures.get(seat, VACANT)
            if tenure.term <= term or tenure.holder == self._node or seat in self.startups:
                continue
            log = session.tenures(seat, current=tenure, deadline=operation_deadline())
            since_end = [entry for entry in log if entry.term > term]
            if since_end and self._should_be_up(session, seat, since_end):
                self._adopt(session, seat, since_end, tenures)
                self._settled.discard(seat)
        self.remember_held_services(tenures, kept)

    def remember_held_services(self, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None) -> None:
        """Remember the services on the node, so that `track_unplanned_moves` notices when one leaves."""
        self._held_terms = {
            seat: tenure.term
            for seat, tenure in services_in(tenures).items()
            if tenure.holder == self._node and (seat, tenure.term) != kept
        }

    def _should_be_up(self, session: Session, seat: str, since_end: Sequence[HistoryEntry]) -> bool:
        """Return whether a service that has left the node should now start elsewhere."""
        end = since_end[-1]
        if _has_failed(end):
            return True
        if end.ending.cause is Cause.ENDED:
            return False  # Its command has finished successfully.
        queued = waiting(read_queue_view(session, seat, Deadline(ANSWER_S)), seat)
        if {*queued, *(entry.holder for entry in since_end)} - {None, self._node}:
            return True
        self._without_standby.append(seat)
        return False

    def _adopt(
        self, session: Session, seat: str, log: Sequence[HistoryEntry], tenures: Mapping[str, Tenure]
    ) -> None:
        """Track a service that this drain did not move. `log` lists the terms since it left the node."""
        view = read_view(session, [seat], depth=Depth.STANDBYS, registers=tenures)
        # A standby whose last start failed is still in the queue, and will get another try.
        candidates = {*view.places(seat), *(entry.holder for entry in log if entry.holder)}
        candidates -= {*view.drained, *view.leaving}
        self.startups[seat] = TargetStartup(seat, log[-1].term, candidates, reporting_nodes(view, seat))
        was_paused = any(entry.holder == PAUSED for entry in log)
        if len(log) < 2 or was_paused or any(end.at - run.at > _SETTLED_S for end, run in pairwise(log)):
            self._settled.add(seat)


def _was_released_unstarted(end: HistoryEntry) -> bool:
    """Return whether a run acquired the role and released it immediately because of a drain or pause."""
    return end.reason.startswith(f"{NOT_STARTED}: ")


def _has_failed(end: HistoryEntry) -> bool:
    """Return whether a run released its role without having been asked to stop."""
    return end.holder is None and end.ending.is_unplanned and not end.ending.is_by_others
