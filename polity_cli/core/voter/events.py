"""Answers the events that a long-running process receives from the Serf agent over RPC."""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import places
from polity_cli.core.consensus.describe import describe
from polity_cli.core.consensus.tally import vote_of
from polity_cli.core.voter import handler, non_voter
from polity_cli.core.voter.departures import NO, YES, Departures, query_name
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError, SerfError, SerfRequestError, SerfTimeout
from polity_cli.serf.types import Event, QueryEvent, UserEvent
from polity_cli.system import log
from polity_cli.system.clock import monotonic

_LATE_REPLY_ERRORS = ("response already sent", "past the deadline", "No pending queries matching ID")
"""Serf's errors for a reply that is no longer needed: the hook was faster, or the query has timed out."""
_AGE_LEASES_S = 1.0
"""Leases are stored in whole seconds, so checking them more often would gain nothing."""


class Voter:
    """Answers events from one ledger, and counts them in `answered`, `garbled` and `failed`.

    `on_change` is called with the result of `places.news_of` when a role may have changed, or of
    `places.key_of` when its queue has. `on_behind` is called when a message shows that a non-voter's copy of
    the voter list is out of date. `on_failure` is called when the ledger has prevented an answer.
    """

    def __init__(
        self,
        ledger: Ledger,
        namespace: str,
        departures: Departures | None = None,
        *,
        logger: logging.Logger = log.logger,
        on_change: Callable[[str], None] = lambda key: None,
        on_behind: Callable[[], None] = lambda: None,
        on_failure: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_change = on_change
        self._on_behind = on_behind
        self._on_failure = on_failure
        self._ledger = ledger
        self._namespace = namespace
        self._departures = departures
        self._logger = logger
        self.answered = 0
        self.garbled = 0
        self.failed = 0
        self._age_leases_at_s = 0.0

    def take(
        self, event: Event, respond: Callable[[int, bytes], None], has_tag: Callable[[], bool] = lambda: True
    ) -> None:
        """Handle one event. Events of other programs and malformed messages get no answer.

        `has_tag` returns whether this node has the voter tag; see `non_voter.py`.

        Raises SerfUnreachable if the connection is lost, so that the caller can reconnect.
        """
        if not isinstance(event, QueryEvent | UserEvent):
            return
        reply = None
        if event.name == self._namespace:
            reply = self.answer(event.payload, votes=self.votes(has_tag))
        elif self._departures is not None and event.name == query_name(self._namespace):
            reply = self._departures.answer(event.payload)
            if reply in (YES, NO) and not self.votes(has_tag):
                return
        if reply is None or not isinstance(event, QueryEvent):
            return
        try:
            respond(event.id, reply)
            self.answered += 1
        except SerfTimeout as error:
            self._logger.warning("%s", error)
        except SerfRequestError as error:
            if not any(text in str(error) for text in _LATE_REPLY_ERRORS):
                self._logger.warning("the Serf agent rejected a reply: %s", error)

    def votes(self, has_tag: Callable[[], bool]) -> bool:
        """Return whether this node is on the voter list or has the voter tag."""
        # An unnecessary reply does no harm, and `answer` and `respond` report these errors.
        with suppress(LedgerError, codec.Garbled, SerfError):
            return non_voter.is_listed(self._ledger) or has_tag()
        return True

    def age_leases(self) -> None:
        """Call `Ledger.age_leases` if that is due. Call this after each event, and while none arrives."""
        if monotonic() >= self._age_leases_at_s:
            self._age_leases_at_s = monotonic() + _AGE_LEASES_S
            self._ledger.age_leases()

    def answer(
        self, message: bytes, reply_bytes: int = codec.RESPONSE_BYTES, *, votes: bool = True
    ) -> bytes | None:
        """Return the reply to a message, or None if it needs none, is malformed, or the ledger fails."""
        try:
            query, serial_entries = codec.decode_with_serials(message, 2 * reply_bytes)
            if votes:
                reply = handler.respond(self._ledger, query, serial_entries, reply_bytes)
            else:
                reply = non_voter.respond(self._ledger, query, serial_entries)
                if non_voter.shows_newer_record(self._ledger, query):
                    self._on_behind()
            self._report_change(query)
            self._log_vote(query, reply)
            return reply
        except codec.Garbled as error:
            self.garbled += 1
            self._log_repeated(logging.WARNING, "ignored a malformed message", self.garbled, str(error))
        except LedgerError as error:
            self.failed += 1
            self._on_failure()
            self._log_repeated(
                logging.ERROR, "did not answer a message", self.failed, f"{error}. " + error.hint
            )
        return None

    def answer_all(self, messages: Sequence[bytes], reply_bytes: int) -> list[bytes | None]:
        """Like `answer` for each message, but with one commit for all."""
        # Messages about many roles use caches that need a new serial number after each change. A list of
        # roles must follow the commit of its epoch, because heartbeats are accepted until then.
        may_group = not any(
            codec.is_about_many(data) or codec.is_kind(data, m.ListRoles) for data in messages
        )
        if len(messages) > 1 and may_group and not all(map(codec.is_read, messages)):
            # One bad message must not prevent the replies to the others.
            with suppress(codec.Garbled, LedgerError):
                queries = [codec.decode_with_serials(message, 2 * reply_bytes) for message in messages]
                replies = handler.respond_to_all(self._ledger, queries, reply_bytes)
                for (query, _), reply in zip(queries, replies, strict=True):
                    self._report_change(query)
                    self._log_vote(query, reply)
                return replies
        return [self.answer(message, reply_bytes) for message in messages]

    def _report_change(self, query: m.Message) -> None:
        if isinstance(query, m.Accept | m.Stand | m.Announce):
            self._on_change(places.news_of(query.role, query.tenure))
        elif (
            isinstance(query, m.Renew)
            and places.is_place(query.role)
            and (not query.lasts_s or query.node == places.ASKER)
        ):
            self._on_change(query.role[: places.KEY_LENGTH])

    def _log_vote(self, query: m.Message, data: bytes | None) -> None:
        """Log the answer to a proposal, with the state that explains it. Reads decide nothing."""
        if data is None or not self._logger.isEnabledFor(logging.DEBUG):
            return
        if not isinstance(query, m.Stand | m.Prepare | m.Accept):
            return
        with suppress(codec.Garbled):  # a logging error must not prevent a vote
            reply = codec.decode_reply(data)
            vote = vote_of(query, reply) if isinstance(reply, m.State) else "no vote"
            self._logger.debug("vote on %s: %s; this voter: %s", describe(query), vote, describe(reply))

    def _log_repeated(self, level: int, what: str, count: int, reason: str) -> None:
        # The library may pass a program's own logger, which lacks the filter that rate-limits repeated
        # messages.
        extra = log.occurrence(count)
        if log.logger.filter(logging.makeLogRecord(extra)):
            self._logger.log(level, "%s (%d so far): %s", what, count, reason, extra=extra)
