"""Runs the notification thread of `polity agent`, which drives a `Notifier`.

Reading the status, delivering a message, calling the heartbeat URL and saving the journal can all hang, so
each has its own thread. If the main notification thread hangs or dies anyway, the node stops responding to
the other voters' polls, and one of them becomes the leader.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer
from polity_cli.core.client.local import stored_voter_list
from polity_cli.core.client.session import Session
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body, Topic, decode, encode
from polity_cli.core.transport.slow_agent import is_large_cluster
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import PolityError
from polity_cli.monitoring.notify import peers
from polity_cli.monitoring.notify.channel import Channel, read_url
from polity_cli.monitoring.notify.journal import Incident, Journal, incidents_in
from polity_cli.monitoring.notify.message import SHORT_BYTES, Message, compose, compose_versions
from polity_cli.monitoring.notify.notifier import ROUND_S, Notifier, PeerState
from polity_cli.monitoring.notify.snapshot import Moment, StatusSnapshot
from polity_cli.monitoring.notify.status_reader import StatusReader
from polity_cli.roles.watch.sinks import DeliveryFailed, DeliveryStopped
from polity_cli.system import files
from polity_cli.system.clock import backoff_s, boot_id, monotonic, time
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread, start_thread

_STUCK_S = 20.0
"""How long after its last round the thread counts as stuck.

It is longer than a round in which every step times out.
"""
_GRACE_S = 15.0
"""The extra time, beyond `timeout_s`, that a delivery may need to connect or to kill its command."""
_HEARTBEAT_S = 60.0
"""The shortest heartbeat period that common monitoring services support."""
_FAILED_HEARTBEATS_TO_REPORT = 2
"""A single failure is usually the monitoring service's own, and passes."""
_NON_VOTER_S = 20.0
"""The polling interval on a non-voter or a reserve. It checks only this often whether it has to notify."""
_LEDGER_S = 0.5
"""How long a round waits for the voter list. If the disk is slower, it uses the previous one."""


class _Delivery(NamedTuple):
    """A message that a thread is sending."""

    result: Future[None]
    batch: list[Incident]
    began_s: float


class NotifyService:
    """Sends this node's notifications. Call `run` in a dedicated thread.

    `votes` returns whether this node is currently a voter. A non-voter neither polls nor sends.
    """

    def __init__(
        self,
        settings: Settings,
        node: str,
        votes: Callable[[], bool],
        stop: Stop,
        dialer: Dialer | None = None,
    ) -> None:
        assert settings.notify is not None
        self._settings = settings.notify
        self._node = node
        self._votes = votes
        self._stop = stop
        self._path = file_of(settings.state_dir, settings.namespace, node, "notify")
        self._ledger_path = ledger_path(settings.state_dir, settings.namespace, node)
        self._voter_list: VoterList | None = None
        self._reading_list: Future[None] | None = None
        self._reserve = peers.Reserve()
        self._is_in_reserve = False
        self._client = Client(settings, uses_ledger=False, dialer=dialer)
        self._status_reader = StatusReader(settings, node, stop, dialer)
        self._channel = Channel(self._settings, node, stop)
        self._notifier = Notifier(node, self._settings.warn_after_s, boot_id())
        self._down_nodes: Sequence[str] = ()
        """The nodes that are down in the latest status. Empty while this voter does not read the status."""
        self._is_restored = False
        self._is_idle = False
        """Whether the service is idle because the node is a non-voter or a reserve."""
        self._was_non_voter = False
        """Whether the node has been a non-voter. A spare is one only while Serf shows a quorum."""
        self._last_round_s = monotonic()
        self._next_heartbeat_s = -inf
        self._delivery: _Delivery | None = None
        self._saving: Future[None] | None = None
        self._saved_digest = self._notifier.journal.digest
        self._failures = 0
        """How many deliveries in a row have failed."""
        self._failed_heartbeats = 0
        self._heartbeat_error = ""
        self._failed_saves = 0
        self._unexpected_errors = 0

    # Called from the agent's other threads

    @property
    def topics(self) -> dict[str, Topic]:
        return {peers.TOPIC: Topic(self._answer)}

    def error(self) -> str:
        """Return why this node cannot notify, or "". Never blocks, because the node's report uses it."""
        if self._is_idle:
            return ""
        if self._is_stuck():
            return "the notification thread of `polity agent` is stuck or keeps failing"
        return self._notifier.error

    def heartbeat_error(self) -> str:
        """Return why the heartbeats keep failing, or "" if they work or another node now sends them."""
        keeps_failing = self._failed_heartbeats >= _FAILED_HEARTBEATS_TO_REPORT
        return self._heartbeat_error if keeps_failing and self._notifier.state.leads else ""

    def _is_stuck(self) -> bool:
        if monotonic() > self._last_round_s + _STUCK_S:
            return True
        delivery = self._delivery
        return delivery is not None and monotonic() > delivery.began_s + self._settings.timeout_s + _GRACE_S

    def _answer(self, request: Body) -> Body:
        may_answer = request.get(peers.EVEN_IF_IDLE) if self._is_idle else not self._is_stuck()
        if not may_answer or not self._is_restored:
            return {}
        # The state is read first: once it shows that a delivery is over, the journal has the result.
        return peers.answer(self._notifier.state, self._notifier.journal, request)

    # Called in the notification thread

    def run(self) -> None:
        """Run rounds until the stop flag is set."""
        self._restore()
        due_s = monotonic() + ROUND_S  # lets the agent connect to the other agents
        while not self._stop.wait(due_s - monotonic()):
            due_s = monotonic() + ROUND_S
            if self._votes() or self._delivery is not None:
                self._try_round()
                if self._is_in_reserve and self._reserve.source is not None:
                    due_s += _NON_VOTER_S
            else:
                self._become_idle()
                due_s += _NON_VOTER_S
        self._finish()

    def _become_idle(self) -> None:
        self._is_idle = self._was_non_voter = True
        self._step_down()
        self._reserve = peers.Reserve()

    def _try_round(self) -> None:
        try:
            self._round()
            self._last_round_s = monotonic()
        except Exception:  # noqa: BLE001 - if the next rounds fail too, `error` shows that
            self._unexpected_errors += 1
            logger.exception(
                "notify: unexpected error while checking for problems",
                extra=occurrence(self._unexpected_errors),
            )
        self._is_idle = self._is_in_reserve

    def _finish(self) -> None:
        """Wait for the threads, and save the journal with the result of the last delivery."""
        if self._delivery is not None:
            wait([self._delivery.result], ROUND_S)  # the delivery thread kills the command
            self._collect_delivery()
        if self._saving is not None:
            wait([self._saving])
        self._save(self._notifier.journal)

    def _round(self) -> None:
        self._collect_delivery()
        self._ask_voters()
        if self._is_in_reserve:
            return
        snapshot = self._status_reader.poll(is_wanted=self._notifier.reads_status)
        if self._stop.is_set():
            return
        if snapshot is not None:
            self._down_nodes = snapshot.work.down_nodes if snapshot.work is not None else ()
            self._process_snapshot(snapshot)
            self._start_heartbeat_if_due()
        if not self._notifier.reads_status:
            self._down_nodes = ()
        if self._notifier.claim(monotonic()):
            self._send()
        self._start_saving_if_changed()

    def _ask_voters(self) -> None:
        notifier = self._notifier
        was_leader = notifier.state.leads
        self._is_in_reserve = False
        try:
            with self._client.session(self._stop, ANSWER_S) as session:
                order = self._order(session)
                if order.reserves and self._was_non_voter:  # it may meet no leader that tells it so
                    notifier.note_earlier_quorum()
                if self._node in order.reserves and not notifier.state.is_sending:
                    self._take_reserve_step(session, order.ahead_of(self._node))
                if self._is_in_reserve:
                    return
                others = set(order.active) - {self._node}
                asked = notifier.whom_to_ask(others)
                states, incidents = peers.ask(session, asked, notifier.journal.digest)
            notifier.hear(states, incidents, asked_all=len(asked) == len(others))
        except PolityError, OSError:  # without Serf this node is isolated; the status will show why
            notifier.hear({}, (), asked_all=True)
        if notifier.state.leads != was_leader:
            logger.info("notify: %s node sends the notifications", "another" if was_leader else "this")

    def _take_reserve_step(self, session: Session, ahead: Sequence[str]) -> None:
        """Stay in reserve and copy a journal, unless none of the nodes `ahead` has notifications."""
        if self._reserve.is_first(ahead):
            return
        self._step_down()
        states, incidents = self._reserve.ask(session, ahead, self._notifier.journal.digest)
        self._notifier.hear(states, incidents, asked_all=False)
        self._is_in_reserve = True

    def _step_down(self) -> None:
        """Give up any part in the notifications. A fresh node stays so until it meets one that is not."""
        self._notifier.state = PeerState(is_fresh=self._notifier.state.is_fresh)

    def _order(self, session: Session) -> peers.NotifyOrder:
        members = session.members()
        if is_large_cluster(members) and (self._reading_list is None or self._reading_list.done()):
            self._reading_list = run_in_thread("notify voter list", self._read_voter_list)
            wait([self._reading_list], _LEDGER_S)
        return peers.NotifyOrder.of(members, self._voter_list)

    def _read_voter_list(self) -> None:
        self._voter_list = stored_voter_list(self._ledger_path, self._node)

    def _process_snapshot(self, snapshot: StatusSnapshot) -> None:
        """Pass a snapshot to the notifier, and log each incident that begins or ends."""
        before = self._notifier.journal
        self._notifier.see(snapshot, Moment(monotonic(), int(time())))
        if self._notifier.journal is before:
            return
        for incident in sorted(set(self._notifier.journal.undelivered) - set(before)):
            event = "is over" if incident.ended_at else "has lasted long enough"
            where = incident.role or incident.node or "the cluster"
            logger.debug("notify: a message is due, because %s of %s %s", incident.kind, where, event)

    def _start_heartbeat_if_due(self) -> None:
        if not self._channel.has_heartbeat or monotonic() < self._next_heartbeat_s:
            return
        if self._notifier.may_send_heartbeat:
            self._next_heartbeat_s = monotonic() + _HEARTBEAT_S
            start_thread("notify heartbeat", self._send_heartbeat)

    def _start_saving_if_changed(self) -> None:
        journal = self._notifier.journal
        is_saving = self._saving is not None and not self._saving.done()
        if journal.digest != self._saved_digest and not is_saving:
            self._saving = run_in_thread("notify save", lambda: self._save(journal))

    def _send(self) -> None:
        """Start a delivery unless another voter is sending, and wait up to one round for the result."""
        try:
            self._ask_voters()
            if batch := self._notifier.batch(monotonic()):
                versions = self._compose(batch)
                result = run_in_thread("notify send", lambda: self._channel.send(*versions))
                self._delivery = _Delivery(result, batch, monotonic())
            else:
                logger.debug("notify: not sending, because another voter is sending or has sent the message")
        except Exception as error:  # noqa: BLE001 - a state that keeps saying "sending" would silence all nodes
            self._record_failure(error)
        if self._delivery is not None:
            self._stop.wait(ROUND_S, until=self._delivery.result)
            self._collect_delivery()

    def _compose(self, batch: list[Incident]) -> list[Message]:
        """Return the versions of the next message, in the order in which to try them.

        A command cannot report that a message was too long, so after two failures every second attempt uses
        the short version.
        """
        still_open = self._notifier.journal.open
        if self._settings.exec and self._failures > 0 and self._failures % 2 == 0:
            return [compose(batch, still_open, self._settings, self._node, SHORT_BYTES, self._down_nodes)]
        return compose_versions(batch, still_open, self._settings, self._node, self._down_nodes)

    def _collect_delivery(self) -> None:
        """Process the result of the current delivery, if it has finished."""
        delivery = self._delivery
        if delivery is None or not delivery.result.done():
            return
        self._delivery = None
        error = delivery.result.exception()
        if error is None:
            self._failures = 0
            self._notifier.delivered(delivery.batch)
            kinds = sorted({incident.kind for incident in delivery.batch})
            logger.info("notify: sent a message about %s", ", ".join(kinds))
        elif not isinstance(error, DeliveryStopped):
            self._record_failure(error)

    def _record_failure(self, error: BaseException) -> None:
        if not isinstance(error, DeliveryFailed):  # the error message may contain the URL
            error = DeliveryFailed(f"an unexpected {type(error).__name__}")
        self._failures += 1
        # A command may notify one recipient before it fails, and each retry then repeats that message.
        pause_s = backoff_s(self._failures, 1.0, inf) if self._settings.exec else error.pause_s
        self._notifier.failed(str(error), pause_s, monotonic())
        logger.warning(
            "notify: could not deliver a message, and will retry: %s. To check the settings, run `polity "
            "notify test`",
            error,
            extra=occurrence(self._failures),
        )

    def _send_heartbeat(self) -> None:
        """Call `heartbeat_url` to confirm that notifications are working. Runs in its own thread."""
        try:
            with suppress(DeliveryStopped):
                self._channel.call_heartbeat_url()
            self._failed_heartbeats = 0
        except DeliveryFailed as error:
            self._heartbeat_error = str(error)
            self._failed_heartbeats += 1
            logger.warning(
                "notify: the heartbeat request failed: %s", error, extra=occurrence(self._failed_heartbeats)
            )

    def _restore(self) -> None:
        """Read the saved journal, and check the URL file before any message is due."""
        saved: Body = {}
        with suppress(OSError):  # the other voters have copies
            saved = decode(Path(self._path).read_bytes()) or {}
        self._notifier.restore(Journal(incidents_in(saved.get("incidents"))))
        self._saved_digest = self._notifier.journal.digest
        self._is_restored = True
        try:
            if self._settings.url_file and self._votes():
                read_url(self._settings.url_file)
        except DeliveryFailed as error:
            self._notifier.error = str(error)
            logger.warning("notify: %s", error)

    def _save(self, journal: Journal) -> None:
        try:
            if journal.digest != self._saved_digest:
                files.replace(self._path, encode({"incidents": journal.data()}), 0o600)
            self._saved_digest = journal.digest
            self._failed_saves = 0
        except OSError as error:
            self._failed_saves += 1
            logger.warning(
                "notify: cannot write %s: %s; messages are still sent",
                self._path,
                error.strerror,
                extra=occurrence(self._failed_saves),
            )
