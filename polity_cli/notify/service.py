"""The agent's thread for the table [notify], which drives a `Notifier`.

The status, the receiver and the journal's file each get a thread of their own, because each may hang. If this
thread hangs or dies nevertheless, the node shows no card, and another voter leads.
"""

from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from math import inf
from pathlib import Path
from random import Random
from time import monotonic, time

from polity_cli.client.client import Client
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.errors import PolityError
from polity_cli.notify import peers
from polity_cli.notify.channel import Channel, read_url
from polity_cli.notify.journal import Incident, Journal, incidents_in
from polity_cli.notify.lookout import Lookout
from polity_cli.notify.message import SHORT_BYTES, Message, compose, compose_versions
from polity_cli.notify.notifier import ROUND_S, Card, Notifier
from polity_cli.notify.tracker import Moment
from polity_cli.system import files
from polity_cli.system.clock import backoff_s, boot_id
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread, start_thread
from polity_cli.transport.port import ANSWER_S
from polity_cli.transport.questions import Body, Topic, decode, encode
from polity_cli.watch.sinks import DeliveryFailed, DeliveryStopped

_STUCK_S = 20.0
"""Longer than a round in which every step uses up its time."""
_ENDING_S = 15.0
"""Beyond `timeout_s`, a delivery needs less than this to connect, or to kill its command."""
_HEARTBEAT_S = 60.0
"""The shortest period of the common services."""
_NON_VOTER_S = 20.0
"""The agent itself finds out only this often that its node has become a voter."""


class NotifyService:
    """`votes` says whether this node is a voter now. A non-voter asks nobody, and sends nothing."""

    def __init__(self, settings: Settings, node: str, votes: Callable[[], bool], stop: Stop) -> None:
        assert settings.notify is not None
        self._settings = settings.notify
        self._node = node
        self._votes = votes
        self._stop = stop
        self._path = file_of(settings.state_dir, settings.namespace, node, "notify")
        self._client = Client(settings, uses_ledger=False)
        self._lookout = Lookout(settings, node, stop)
        self._channel = Channel(self._settings, node, stop)
        self._notifier = Notifier(node, self._settings.warn_after_s, Random(), boot_id())
        self._round_s, self._sending_since_s, self._beat_s = monotonic(), inf, -inf
        self._sending: tuple[Future[None], list[Incident]] | None = None
        self._saving: Future[None] | None = None
        self._saved = self._notifier.journal.digest
        self._failures = self._failed_beats = self._failed_saves = self._bugs = 0
        self._is_resting = False
        self._is_restored = False

    @property
    def topics(self) -> dict[str, Topic]:
        return {peers.TOPIC: Topic(self._answer)}

    def error(self) -> str:
        """Why this node cannot notify, or "". For its report, so it does not block."""
        if self._is_resting:
            return ""
        return "that part of its agent hangs or fails" if self._is_stuck() else self._notifier.error

    def _is_stuck(self) -> bool:
        sent_by_s = self._sending_since_s + self._settings.timeout_s + _ENDING_S
        return monotonic() > min(self._round_s + _STUCK_S, sent_by_s)

    def _answer(self, question: Body) -> Body:
        if self._is_resting or not self._is_restored or self._is_stuck():
            return {}
        # The card is read first: once it shows that a delivery is over, the journal has the result.
        return peers.answer(self._notifier.card, self._notifier.journal, question)

    def run(self) -> None:
        self._restore()
        due_s = monotonic() + ROUND_S  # lets the agent connect to the other agents
        while not self._stop.wait(due_s - monotonic()):
            due_s = monotonic() + ROUND_S
            if not self._votes() and self._sending is None:
                self._is_resting, self._notifier.card = True, Card()
                due_s += _NON_VOTER_S
                continue
            try:
                self._round()
                self._round_s = monotonic()
            except Exception:  # noqa: BLE001 - if the next rounds fail too, `error` shows that
                self._bugs += 1
                logger.exception("notify: a round has failed", extra=occurrence(self._bugs))
            self._is_resting = False
        if self._sending is not None:
            wait([self._sending[0]], ROUND_S)  # its thread ends the command
            self._collect()
        if self._saving is not None:
            wait([self._saving])
        self._save(self._notifier.journal)

    def _round(self) -> None:
        notifier = self._notifier
        self._collect()
        self._ask_voters()
        sight = self._lookout.look(is_wanted=notifier.looks)
        if self._stop.is_set():
            return
        if sight is not None:
            notifier.see(sight, Moment(monotonic(), int(time())))
            if notifier.vouches and self._channel.has_heartbeat and monotonic() >= self._beat_s:
                self._beat_s = monotonic() + _HEARTBEAT_S
                start_thread("notify heartbeat", self._beat)
        if notifier.claim(monotonic()):
            self._send()
        if notifier.journal.digest != self._saved and (self._saving is None or self._saving.done()):
            self._saving = run_in_thread("notify save", lambda: self._save(notifier.journal))

    def _ask_voters(self) -> None:
        notifier, led = self._notifier, self._notifier.card.leads
        try:
            with self._client.session(self._stop, ANSWER_S) as session:
                others = set(peers.living_voters(session)) - {self._node}
                asked = notifier.whom_to_ask(others)
                cards, incidents = peers.ask(session, asked, notifier.journal.digest)
            notifier.hear(cards, incidents, asked_all=len(asked) == len(others))
        except (PolityError, OSError):  # without Serf this node is on its own, and the look will say why
            notifier.hear({}, (), asked_all=True)
        if notifier.card.leads != led:
            logger.info("notify: %s node sends the notifications", "another" if led else "this")

    def _send(self) -> None:
        try:
            self._ask_voters()
            if batch := self._notifier.batch(monotonic()):
                versions = self._compose(batch)
                sending = run_in_thread("notify send", lambda: self._channel.send(*versions))
                self._sending, self._sending_since_s = (sending, batch), monotonic()
        except Exception as error:  # noqa: BLE001 - a card that keeps saying "sending" would silence all nodes
            self._fail(error)
        if self._sending is not None:
            self._stop.wait(ROUND_S, until=self._sending[0])
            self._collect()

    def _compose(self, batch: list[Incident]) -> list[Message]:
        """Return the versions of the next message, the one to try first in front.

        A command cannot say that a message was too long. So after two failures, every second try is short.
        """
        still_open = self._notifier.journal.open
        if self._settings.exec and self._failures > 0 and self._failures % 2 == 0:
            return [compose(batch, still_open, self._settings, self._node, SHORT_BYTES)]
        return compose_versions(batch, still_open, self._settings, self._node)

    def _collect(self) -> None:
        """Take the result of a delivery that has ended."""
        if self._sending is None or not self._sending[0].done():
            return
        (sending, batch), self._sending, self._sending_since_s = self._sending, None, inf
        if (error := sending.exception()) is None:
            self._failures = 0
            self._notifier.delivered(batch)
            logger.info("notify: sent a message about %s", ", ".join(sorted({it.kind for it in batch})))
        elif not isinstance(error, DeliveryStopped):
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if not isinstance(error, DeliveryFailed):  # its text may have the URL
            error = DeliveryFailed(f"an unexpected {type(error).__name__}")
        self._failures += 1
        # A command may tell one receiver before it fails, and each try then repeats that message.
        pause_s = backoff_s(self._failures, 1.0, inf) if self._settings.exec else error.pause_s
        self._notifier.failed(str(error), pause_s, monotonic())
        logger.warning(
            "notify: a message is not delivered yet, and will be tried again: %s. See `polity notify test`",
            error,
            extra=occurrence(self._failures),
        )

    def _beat(self) -> None:
        try:
            with suppress(DeliveryStopped):
                self._channel.beat()
            self._failed_beats = 0
        except DeliveryFailed as error:
            self._failed_beats += 1
            logger.warning(
                "notify: the heartbeat has failed: %s", error, extra=occurrence(self._failed_beats)
            )

    def _restore(self) -> None:
        saved: Body = {}
        with suppress(OSError):  # the other voters have copies
            saved = decode(Path(self._path).read_bytes()) or {}
        self._notifier.restore(Journal(incidents_in(saved.get("incidents"))))
        self._saved = self._notifier.journal.digest
        self._is_restored = True
        try:
            if self._settings.url_file and self._votes():
                read_url(self._settings.url_file)
        except DeliveryFailed as error:
            self._notifier.error = str(error)
            logger.warning("notify: %s", error)

    def _save(self, journal: Journal) -> None:
        try:
            if journal.digest != self._saved:
                files.replace(self._path, encode({"incidents": journal.data()}), 0o600)
            self._saved, self._failed_saves = journal.digest, 0
        except OSError as error:
            self._failed_saves += 1
            logger.warning(
                "notify: cannot write %s: %s; messages are still sent",
                self._path,
                error.strerror,
                extra=occurrence(self._failed_saves),
            )
