"""Detects after the fact that the whole cluster was down. The caller supplies the time.

A voter is *fresh* from the time it boots until it meets a voter that is not fresh. It then records a *mark*
for this boot in the journal, so that restarting `polity agent` does not make it fresh again. In a rolling
reboot, each voter meets the others immediately. If a majority of the voters are fresh at the same time, all
of them were down.
"""

from collections.abc import Collection
from math import inf

from polity_cli.monitoring.notify.journal import DeliveryStage, Incident, IncidentKind, Journal
from polity_cli.monitoring.notify.snapshot import Moment, StatusSnapshot
from polity_cli.monitoring.status.work import ServiceState, few

_BOOT_MARK_KIND = "boot"
"""The `kind` of a mark. It is stored as an ended, delivered incident, so it is never sent."""
_PEER_WAIT_S = 60.0
"""How long a fresh voter with a quorum waits for the other voters to respond.

Those that run as hooks or have no [notify] section never do.
"""


class OutageDetector:
    """Detects a cluster-wide outage on one voter. If the boot ID `boot` is empty, it is never fresh."""

    def __init__(self, node: str, boot: str) -> None:
        self._node = node
        self._boot = boot
        self._has_quorum_since_s = inf
        self.mark = Incident(
            id=f"{_BOOT_MARK_KIND} {node} {boot}", kind=_BOOT_MARK_KIND, ended_at=1, told=DeliveryStage.ALL
        )

    def is_fresh(self, journal: Journal) -> bool:
        return bool(self._boot) and all(incident.id != self.mark.id for incident in journal)

    def changes(
        self, journal: Journal, snapshot: StatusSnapshot, others: Collection[str], now: Moment
    ) -> list[Incident]:
        """Return the mark, and an outage incident if there was one, once a fresh leader can decide.

        `others` are the voters that responded, all of which are also fresh.
        """
        if snapshot.work is None:
            self._has_quorum_since_s = inf
            return []
        self._has_quorum_since_s = min(self._has_quorum_since_s, now.s)
        has_run_before = any(incident.kind == _BOOT_MARK_KIND for incident in journal)
        # A service gets its own outage notification, which also shows where it runs now.
        inactive_states = ServiceState.PAUSED, ServiceState.FINISHED
        has_service = any(service.state not in inactive_states for service in snapshot.work.services)
        if has_service or not has_run_before:
            return [self.mark]
        fresh = sorted([self._node, *others])
        if 2 * len(fresh) > snapshot.voters:
            return [self.mark, self._outage(fresh, now, has_jobs=bool(snapshot.work.jobs))]
        if now.s >= self._has_quorum_since_s + _PEER_WAIT_S:
            return [self.mark]
        return []

    def _outage(self, fresh: list[str], now: Moment, *, has_jobs: bool) -> Incident:
        check = "for missed jobs" if has_jobs else "who holds each role"
        return Incident(
            id=f"{IncidentKind.OUTAGE} {self._node} {self._boot}",
            subject=str(IncidentKind.OUTAGE),
            kind=str(IncidentKind.OUTAGE),
            text=f"the whole cluster was down, and has recovered now that {few(fresh)} booted",
            hint=f"their system logs show for how long. Run `polity status` to check {check}",
            began_at=now.at,
            ended_at=max(1, now.at),
        )
