"""Decides how long a voter keeps voting while its machine shuts down. There is no clock or I/O here."""

from collections.abc import Collection, Mapping
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.uses import Kind
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire.report import NodeReport, Phase, ShutdownStage, WorkReport

LIMIT_S = 600.0
"""The longest wait. It is well below the 30 minutes after which systemd forces a power-off."""
AGENT_RESTART_S = 8.0
"""A silent voter gets this long to return before it counts as gone. systemd restarts an agent after 5 s."""
STRAGGLER_S = 15.0
"""How long to wait for a silent node, and for the shutdown of a node whose services take no stop requests."""


class VoterCensus(NamedTuple):
    """The voter nodes, grouped by state. A `silent` voter is alive in Serf, but has not responded."""

    voter_list: VoterList
    staying: set[str]
    leaving: set[str]
    silent: set[str]
    leaving_later: frozenset[str] = frozenset()
    """The leaving voters that are still stopping their units, and will take their own census afterwards."""
    will_wait: frozenset[str] = frozenset()
    """The staying voters that would delay their own shutdown. A hook, for example, leaves without notice."""

    def is_quorum(self, nodes: Collection[str]) -> bool:
        return self.voter_list.has_quorum_on(nodes)


class QuorumHold:
    """Tracks how long one voter has to delay its shutdown, starting at `began_s`."""

    def __init__(self, began_s: float, *, is_reboot: bool = False) -> None:
        self._began_s = began_s
        self._is_reboot = is_reboot
        self._quorum_seen_s = -inf
        self._is_first_poll = True
        self._reports: dict[str, NodeReport] = {}
        self._last_report_s: dict[str, float] = {}

    def is_over_limit(self, now_s: float) -> bool:
        return now_s >= self._began_s + LIMIT_S

    def is_vote_needed(self, census: VoterCensus | None, now_s: float) -> bool:
        """Return whether there is a quorum that depends on leaving voters. `census` is None if unknown."""
        may_retry = self._is_first_poll and census is None
        self._is_first_poll = False
        if census is not None:
            if census.is_quorum(census.staying) or self._may_reboot_first(census):
                return False
            if census.is_quorum(census.staying | census.leaving):
                self._quorum_seen_s = now_s
            elif not census.is_quorum(census.staying | census.leaving | census.silent):
                return False
            elif not census.is_quorum(census.staying | census.silent):
                # The silent voters cannot form a quorum without the leaving ones, so wait for an answer.
                self._quorum_seen_s = max(self._quorum_seen_s, self._began_s)
        return may_retry or now_s < self._quorum_seen_s + AGENT_RESTART_S

    def _may_reboot_first(self, census: VoterCensus) -> bool:
        """Return whether this voter can leave the wait to those that are still stopping their units.

        It may be back before they finish, and then no service has to stop. A power-off, or a reboot of all
        voters, keeps every vote instead, so that services stop early and another voter may still fail.
        """
        if not self._is_reboot or not census.will_wait:
            return False
        return census.is_quorum(census.will_wait | census.leaving_later)

    def must_stop_services(self, census: VoterCensus, now_s: float) -> bool:
        """Return whether the loss of the quorum is certain enough to stop healthy services."""
        may_recover = census.is_quorum(census.staying | census.silent)
        return not may_recover or now_s >= self._began_s + AGENT_RESTART_S

    def awaited_nodes(
        self, alive: Collection[str], reports: Mapping[str, NodeReport], now_s: float
    ) -> list[str]:
        """Record the latest reports, and return the nodes that may still need the quorum."""
        self._reports.update(reports)
        self._last_report_s.update(dict.fromkeys(reports, now_s))
        return [node for node in sorted(alive) if self._is_awaited(node, now_s)]

    def _is_awaited(self, node: str, now_s: float) -> bool:
        if now_s >= self._last_report_s.get(node, self._began_s) + STRAGGLER_S:
            return False
        report = self._reports.get(node)
        if report is None or report.shutdown == ShutdownStage.STOPPING_UNITS:
            return True
        return any(self._needs_quorum(work, now_s) for work in report.work)

    def _needs_quorum(self, work: WorkReport, now_s: float) -> bool:
        if not work.is_running:
            # The phase is empty for a few seconds after an agent has restarted, until its runs reconnect.
            return work.kind == Kind.SERVICE and not work.phase
        if work.needs_quorum or work.is_unit_stopping or work.phase == Phase.STOPPING:
            return True
        # `polity run` and Python programs stop only when their own node shuts down.
        is_active = work.phase in (Phase.STARTING, Phase.UP)
        return is_active and not work.is_pinned and now_s < self._began_s + STRAGGLER_S
