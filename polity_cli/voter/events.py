"""Answers the events that a long-running process receives from the Serf agent over RPC."""

from collections.abc import Callable

from polity_cli.errors import LedgerError, SerfRequestError, SerfTimeout
from polity_cli.serf.types import Event, QueryEvent, UserEvent
from polity_cli.system.log import logger, should_log
from polity_cli.voter.departures import Departures, query_name
from polity_cli.voter.handler import answer
from polity_cli.voter.ledger import Ledger
from polity_cli.wire import codec

_LATE = ("response already sent", "past the deadline", "No pending queries matching ID")
"""Serf's words for a reply that nobody needs: the hook was faster, or the query is over."""


class Voter:
    """Answers events from one ledger, and counts them: `answered`, `garbled` and `failed`."""

    def __init__(self, ledger: Ledger, namespace: str, departures: Departures | None = None) -> None:
        self._ledger = ledger
        self._namespace = namespace
        self._departures = departures
        self.answered = 0
        self.garbled = 0
        self.failed = 0

    def take(self, event: Event, respond: Callable[[int, bytes], None]) -> None:
        """Handle one event. Events of other programs and malformed messages get no answer.

        Raises SerfUnreachable if the connection is lost, so that the caller can reconnect.
        """
        if not isinstance(event, QueryEvent | UserEvent):
            return
        reply = None
        if event.name == self._namespace:
            reply = self.answer(event.payload)
        elif self._departures is not None and event.name == query_name(self._namespace):
            reply = self._departures.answer(event.payload)
        if reply is None or not isinstance(event, QueryEvent):
            return
        try:
            respond(event.id, reply)
            self.answered += 1
        except SerfTimeout as error:
            logger.warning(f"{error}")
        except SerfRequestError as error:
            if not any(words in str(error) for words in _LATE):
                logger.warning(f"serf refused an answer: {error}")

    def answer(self, message: bytes, reply_bytes: int = codec.RESPONSE_BYTES) -> bytes | None:
        """The answer to a message. None if it needs none, is malformed, or the ledger fails."""
        try:
            return answer(self._ledger, message, reply_bytes)
        except codec.Garbled as error:
            self.garbled += 1
            if should_log(self.garbled):
                logger.warning(f"ignored a malformed message ({self.garbled} so far): {error}")
        except LedgerError as error:
            self.failed += 1
            if should_log(self.failed):
                logger.warning(f"did not answer a message ({self.failed} so far): {error}. {error.hint}")
        return None
