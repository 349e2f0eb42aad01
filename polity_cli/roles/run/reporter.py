"""Reports the state of a service or job to the local `polity agent` (`monitoring/reports/store.py`).

The agent replies with whether the node is `unfit`, and with the log level for a supervisor. A run also works
without an agent, and its work never waits for this connection.
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Any

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.transport.agent_link import QUERY_AFTER_S, AgentLink, unread_replies
from polity_cli.core.transport.questions import Body, decode, question
from polity_cli.core.wire.managed_services import Findings
from polity_cli.core.wire.report import STEADY_S, TELL, LostQuorum, Origin, Phase, ShutdownNotice, WorkReport
from polity_cli.roles.run.slots.slot_user import command_digest
from polity_cli.roles.run.spec import BlockSpec, CommandSpec, RunSpec, ServiceSpec
from polity_cli.roles.run.use import use_of
from polity_cli.system.clock import backoff_s, boottime_s, monotonic, time
from polity_cli.system.log import logger, set_level
from polity_cli.system.stop import Stop

_RECONNECT_S = 3.0
"""The initial reconnect delay. It is short, so that a restarted agent quickly learns what is running."""
_MAX_RECONNECT_S = 60.0
"""The maximum reconnect delay. On a node that votes through a hook, each attempt costs a call to Serf."""
_ORIGINS = {CommandSpec: Origin.RUN, BlockSpec: Origin.BLOCK, ServiceSpec: Origin.TIE}


class Reporter:
    """Maintains the report of one service or job, and sends each change. Plain locks are not reported.

    This class is thread-safe. `members` and `fence` apply only to managed services.
    """

    def __init__(self, client: Client, spec: RunSpec, members: tuple[str, ...] = (), fence: str = "") -> None:
        self._client = client
        self._work = _initial_report(spec)._replace(members=members, fence=fence)
        self._lock = threading.Lock()
        self._link: AgentLink | None = None
        self._node = ""
        self._since_s = monotonic()
        """When the current phase began."""
        self._was_stable = False
        """Whether the latest start succeeded, so that a later failure does not count as a failed start."""
        self._is_unfit = False
        self._has_thread = False
        self._unconfirmed_term = 0
        self._closed = Stop()
        self._shutdown: tuple[ShutdownNotice | None, float] = (None, inf)
        self.on_shutdown: Callable[[], object] = lambda: None
        """Called when a shutdown notice arrives or is withdrawn. It must not block."""

    def shutdown_notice(self) -> tuple[ShutdownNotice | None, float]:
        """Return the notice that is in force, if any, and when it expires, by `boottime_s`."""
        notice, until_s = self._shutdown
        if boottime_s() >= until_s:
            return None, inf
        return notice, until_s

    @property
    def is_unfit(self) -> bool:
        """Whether the agent knows of a problem that may prevent a start on this node."""
        with self._lock:
            self._poll_link()
            return self._is_unfit

    def connect(self, session: Session, role: str) -> None:
        """Connect to the agent if necessary. Call this on each attempt, with the role's stored name."""
        if not self._work.kind:
            return
        with self._lock:
            self._node = session.node
            self._work = self._work._replace(role=role)
        policy = self._client.settings.failover_of(role)
        self.describe(priority=policy.priority if policy else 0)
        new_link = self._reconnect() if session.has_agent else None
        if self._work.kind != Kind.SERVICE:
            return
        if new_link is not None:
            with suppress(OSError, ValueError):  # the thread has closed the link
                new_link.wait(QUERY_AFTER_S)  # The reply sets `is_unfit`.
        if not self._has_thread and self._client.dialer.has_reports:
            with suppress(RuntimeError):  # too many threads; the next attempt tries again
                self._client.dialer.start_thread("polity reporter", self._stay_connected)
                self._has_thread = True

    def report_phase(self, phase: Phase, why: str = "", *, seat: str = "", term: int = 0) -> None:
        """Report the current phase of a service.

        `seat` and `term` keep their previous values if omitted. Passing a `term` restarts the phase's timer.
        """
        if phase == self._work.phase and why == self._work.why and not term:
            return  # a holder calls this at each renewal
        with self._lock:
            old = self._work
            if old.kind != Kind.SERVICE:
                return
            new = old._replace(phase=phase, why=why, seat=seat or old.seat, term=term or old.term)
            if term or new.phase != old.phase or new.seat != old.seat:
                self._begin_phase(phase)
            self._work = new
            self._send()

    def _begin_phase(self, phase: Phase) -> None:
        """Restart the phase's clock, and note whether the service was up for long enough."""
        if phase == Phase.STARTING:
            self._was_stable = False
        elif self._work.phase == Phase.UP and monotonic() >= self._since_s + STEADY_S:
            self._was_stable = True
        self._since_s = monotonic()

    def describe(self, **fields: Any) -> None:
        """Set these fields of the report. Only a change is sent."""
        if self._work._replace(**fields) == self._work:
            return
        with self._lock:
            self._work = self._work._replace(**fields)
            self._send()

    @property
    def descriptor(self) -> int | None:
        """The descriptor of the agent connection.

        The run stays in the report while any process has it open.
        """
        link = self._link
        if link is None or not link.is_open:
            return None
        return link.fileno()

    def on_findings(self, findings: Findings) -> None:
        """Report the results of inspecting a managed service."""
        with self._lock:
            self._work = findings.added_to(self._work)
            self._send()

    def on_end(self, failure: str, *, has_succeeded: bool = False) -> None:
        """Report that the work has stopped. `failure` is empty unless the work itself failed."""
        self.report_phase(Phase.STOPPING)
        if self._work.kind == Kind.SERVICE and failure and not self._was_stable:
            self.on_failed_start(failure)
        elif self._work.kind == Kind.JOB and has_succeeded:
            with self._lock:
                self._work = self._work._replace(succeeded_at=int(time()))
                self._send()

    def on_idle(self) -> None:
        """Report that nothing runs, and that nothing can start before a quorum answers."""
        if self._work.phase in (Phase.STARTING, Phase.STOPPING):
            self.report_phase(Phase.STANDBY)

    def on_lost_quorum(self, term: int) -> None:
        """Report that this term's work was stopped by a loss of quorum, which no voter could log.

        Only the first call for each term is recorded.
        """
        if term == self._unconfirmed_term:
            return
        self._unconfirmed_term = term
        self.describe(lost_quorums=(LostQuorum(term, int(time())).text,))

    def on_kill(self) -> None:
        """Report that the command was killed at a time when no voter could log it."""
        self.describe(kills=(str(int(time())),))

    def override_start_result(self, *, is_excused: bool) -> None:
        """Override whether the next stop counts as a failed start, for cases that the phases do not cover."""
        with self._lock:
            self._was_stable = is_excused

    def on_failed_start(self, why: str) -> None:
        """Report why the work did not start. For a service, this marks the node as `unfit`."""
        with self._lock:
            self._work = self._work._replace(failure=why)
            self._is_unfit = self._work.kind == Kind.SERVICE
            self._send()

    def close(self) -> None:
        self._closed.set()
        with self._lock:
            if self._link is not None:
                self._link.hang_up()

    def close_inherited(self) -> None:
        """Close a child's copy of the connection after a fork. The parent's connection stays."""
        self._lock = threading.Lock()  # it may be held by a thread that does not exist in the child
        self._closed.set()
        if self._link is not None:
            self._link.close()

    def _stay_connected(self) -> None:
        """Read the agent's replies, and reconnect when it restarts, until `close` is called."""
        attempts = 1
        while not self._closed.wait(backoff_s(attempts, _RECONNECT_S, _MAX_RECONNECT_S)):
            self._reconnect()
            link = self._link
            if link is None:
                attempts += 1
                continue
            attempts = 1
            with suppress(OSError, ValueError):  # another thread has closed the link
                self._listen(link)

    def _listen(self, link: AgentLink) -> None:
        """Handle each reply as it arrives, until the link is closed."""
        while link.is_open and not self._closed.is_set():
            link.wait(_MAX_RECONNECT_S)
            with self._lock:
                self._poll_link()

    def _reconnect(self) -> AgentLink | None:
        """Connect and return the new link, or None if the link is already open or cannot be opened.

        The lock must not be held while calling Serf.
        """
        with self._lock:
            if self._poll_link():
                return None
        dialer = self._client.dialer
        if not dialer.has_reports:
            return None
        link = dialer.report_link(dialer.agent(self._client.settings, self._node), self._node)
        with self._lock:
            if self._poll_link() or self._closed.is_set() or not link.is_open:
                link.close()
                return None
            self._link = link
            self._send()
        return link

    def _poll_link(self) -> bool:
        """Process the agent's replies, and return whether the link is open."""
        link = self._link
        if link is None:
            self._is_unfit = False  # there has never been an agent, whose reply could clear it
            return False
        link.close_if_broken()  # so that no send waits for an agent that hangs
        for _, _, answer in unread_replies(link):
            self._handle_reply(decode(answer) or {})
        return link.is_open

    def _handle_reply(self, answer: Body) -> None:
        if level := answer.get("log_level"):
            set_level(str(level))
        is_unfit = answer.get("is_unfit") is True
        if is_unfit != self._is_unfit:
            verdict = (
                "last in line, because `polity agent` reports a"
                if is_unfit
                else "eligible, because `polity agent` reports no"
            )
            logger.debug("%s: %s failed start or fault on this node", self._work.role, verdict)
        self._is_unfit = is_unfit
        self._update_shutdown_notice(answer)

    def _update_shutdown_notice(self, answer: Body) -> None:
        previous, _ = self.shutdown_notice()
        notice = next((known for known in ShutdownNotice if known == answer.get("shutdown")), None)
        lasts_s = answer.get("shutdown_s")
        if notice is not None and isinstance(lasts_s, float):
            self._shutdown = (notice, boottime_s() + lasts_s)
        else:
            self._shutdown = (None, inf)
        if notice is not previous:
            self.on_shutdown()

    def _send(self) -> None:
        """Send the complete report, if the link is open. The caller must hold the lock."""
        if self._link is not None and self._poll_link():
            work = self._work._replace(phase_s=monotonic() - self._since_s)
            self._link.ask(question(TELL, work.data()), [self._node])
            # The agent retains these fields until they are cleared, so they are sent only once.
            self._work = self._work._replace(failure="", mounted_beside="")


def _initial_report(spec: RunSpec) -> WorkReport:
    """Return the initial report for a job. It is empty for a plain lock."""
    use = use_of(spec)
    if use is None or use.kind is Kind.LOCK:
        return WorkReport()
    return WorkReport(
        role=spec.role,
        kind=use.kind,
        origin=_ORIGINS[type(spec.work)],
        command=command_digest(spec.work),
        lease_s=spec.bounds.lease_s,
        seats=spec.seats,
        prefer=spec.prefer,
        line=use.line,
        zone=use.zone,
        user=os.environ.get("LOGNAME", "") if use.line else "",
        retries=spec.slot.retries if spec.slot else 0,
        retry_delay_s=spec.slot.retry_delay_s if spec.slot and spec.slot.retries else 0.0,
        start_within_s=spec.slot.start_within_s if spec.slot and spec.slot.start_within_s < inf else 0.0,
        phase=Phase.STANDBY if use.kind is Kind.SERVICE else "",
    )
