"""The agent's part in a shutdown: it announces the shutdown, and delays its exit while its vote is needed."""

from collections.abc import Callable, Collection

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.core.operations.voter_list import answering_voters
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.report import QUORUM_ENDS, REPORT, NodeReport, ShutdownStage
from polity_cli.errors import PolityError
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.services.shutdown.rules import LIMIT_S, QuorumHold, VoterCensus
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import is_powering_off
from polity_cli.system.systemd_signals import Signal, SignalKind

_POLL_S = 0.5
_POLL_PER_NODE_S = 0.03
"""The polling interval per live node. Every waiting voter queries every node, so large clusters poll less."""
_SYSTEMD_LIMIT_S = 5.0
_EXTEND_TIMEOUT_S = 90
"""How far each poll extends systemd's stop timeout. An agent that hangs for this long is still killed."""


class ShutdownCoordinator:
    """Follows the shutdown of this machine. `notify` sends a state to systemd, see sd_notify(3)."""

    def __init__(self, client: Client, reports: ReportStore, notify: Callable[[str], None]) -> None:
        self._client = client
        self._reports = reports
        self._notify = notify
        self._changed = Stop()
        self.is_shutting_down = False
        self._leaving: set[str] = set()
        """The voters whose latest answer announced a shutdown."""
        self._poll_s = _POLL_S

    def on_systemd_signal(self, signal: Signal) -> None:
        if signal.kind is SignalKind.SHUTDOWN_QUEUED:
            self._changed.set()

    def run(self, terminated: Stop, abort: Stop) -> None:
        """Return when the agent may exit: after `terminated` is set, and at the latest at `abort`."""
        self._changed = Stop(terminated)
        while not terminated.is_set():
            if self.is_shutting_down:
                terminated.wait(_POLL_S)
            else:
                self._changed.wait()
            self._changed = Stop(terminated)
            if not terminated.is_set():
                self._update_shutdown_state(ShutdownStage.STOPPING_UNITS)
        if abort.is_set():
            return
        self._update_shutdown_state(ShutdownStage.STOPPING_AGENT)
        self._wait_while_vote_needed(abort)

    def _update_shutdown_state(self, stage: ShutdownStage) -> None:
        """Find out whether the machine is shutting down, and announce the result.

        Only systemd's job for shutdown.target counts. A shutdown that is merely scheduled therefore stops no
        service, and neither does a stop or restart of the agent alone.
        """
        # The SIGTERM for the agent goes to its whole control group, and may kill one call of `systemctl`.
        for _ in range(2):
            answer = self._client.dialer.is_shutting_down(_SYSTEMD_LIMIT_S)
            if answer is not None:
                self.is_shutting_down = answer
                break
        self._reports.announce_shutdown(stage if self.is_shutting_down else ShutdownStage.NONE)

    def _wait_while_vote_needed(self, abort: Stop) -> None:
        is_reboot = self.is_shutting_down and is_powering_off(_SYSTEMD_LIMIT_S) is False
        hold = QuorumHold(monotonic(), is_reboot=is_reboot)
        logged_status = ""
        while self.is_shutting_down and (awaited := self._poll(hold, abort)):
            if hold.is_over_limit(monotonic()):
                logger.error(
                    "shutting down after waiting %g s for %s; services that still run there will be killed",
                    LIMIT_S,
                    awaited,
                )
                return
            status = f"the quorum needs this node, so its shutdown waits for services on {awaited} to stop"
            if status != logged_status:
                logger.info("%s", status)
                logged_status = status
            self._notify(f"EXTEND_TIMEOUT_USEC={_EXTEND_TIMEOUT_S * 10**6}\nSTATUS={status}")
            if abort.wait(self._poll_s):
                return
            self._update_shutdown_state(ShutdownStage.STOPPING_AGENT)

    def _poll(self, hold: QuorumHold, abort: Stop) -> str:
        """Return the names of the nodes to wait for, or "" if this voter may leave."""
        try:
            with self._client.session(abort, ANSWER_S) as session:
                return ", ".join(self._awaited_nodes(session, hold))
        except (PolityError, OSError) as error:
            logger.debug("shutdown: cannot ask the other nodes: %s", error)
            return "other nodes" if hold.is_vote_needed(None, monotonic()) else ""

    def _awaited_nodes(self, session: Session, hold: QuorumHold) -> list[str]:
        voter_list = own_voter.voter_list(session)
        if voter_list is None or all(voter.node != session.node for voter in voter_list.voters):
            return []
        alive = set(alive_nodes(session))
        self._poll_s = max(_POLL_S, _POLL_PER_NODE_S * len(alive))
        census = self._count_voters(session, voter_list, alive)
        if not hold.is_vote_needed(census, monotonic()):
            return []
        alive |= census.staying | census.leaving
        question = {QUORUM_ENDS: hold.must_stop_services(census, monotonic())}
        answers = session.ask_agents(alive, REPORT, question, Deadline(ANSWER_S))
        reports = {node: NodeReport.of(answer) for node, answer in answers}
        return hold.awaited_nodes(alive, reports, monotonic())

    def _count_voters(self, session: Session, voter_list: VoterList, alive: set[str]) -> VoterCensus:
        """Ask the other voters whether they are shutting down, until those that stay up form a quorum."""
        others = {voter.node for voter in voter_list.voters} - {session.node}
        census = VoterCensus(voter_list, staying=set(), leaving={session.node}, silent=others & alive)
        if not census.is_quorum(alive) and not self._leaving:
            return census  # a node that is already isolated must not wait for timeouts
        for node, answer in session.ask_agents(others, REPORT, {"roles": []}, Deadline(ANSWER_S)):
            census.silent.discard(node)
            report = NodeReport.of(answer)
            stage = report.shutdown
            if stage == ShutdownStage.STOPPING_UNITS:
                census = census._replace(leaving_later=census.leaving_later | {node})
            if stage:
                census.leaving.add(node)
                self._leaving.add(node)
            else:
                census.staying.add(node)
                self._leaving.discard(node)
                if report.delays_shutdown:
                    census = census._replace(will_wait=census.will_wait | {node})
            if census.is_quorum(census.staying):
                return census

        # A voter gives no report if it runs as a hook, or if a firewall blocks direct connections.
        unknown = census.silent - self._leaving

        def is_enough(nodes: Collection[str]) -> bool:
            return unknown.issubset(nodes) or census.is_quorum(census.staying | unknown.intersection(nodes))

        if unknown:
            census.staying.update(unknown & answering_voters(session, is_enough, Deadline(ANSWER_S)))
            census.silent.difference_update(census.staying)
        return census
