"""Runs a voter in a background thread, for programs that use `Polity.connect`."""

import logging
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from functools import cache, partial
from itertools import takewhile
from typing import Any, cast, override

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.transport.own_tag import OwnTag
from polity_cli.core.transport.subscription import subscribe
from polity_cli.core.voter.events import Voter
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.errors import PolityError, SerfProtocolError, SerfTimeout, SerfUnreachable
from polity_cli.hints import library_text
from polity_cli.roles.run.run_locks import remove_unused
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.streams import Stream
from polity_cli.serf.types import Event, StreamClosed, StreamOverflow
from polity_cli.system.clock import monotonic
from polity_cli.system.forks import no_fork
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_TICK_S = 0.25
"""How often the voter checks for `close` while the caller's stream is idle. Only the caller may stop it."""
_CLEANUP_INTERVAL_S = 10.0
"""How often the voter removes the run files of unused roles, which only waste space."""


def start_voting(
    client: Client, events: Iterable[Event] | None, closed: Stop, log: Callable[[], logging.Logger]
) -> threading.Thread:
    """Vote until `closed` is set. Without `events`, the voter subscribes on a connection of its own.

    `log` returns the logger, which a program may replace at any time.
    """
    node = node_name(client.serf())
    path = ledger_path(client.settings.state_dir, client.settings.namespace, node)
    Ledger.open(path, node).close()  # raises here, in the caller's thread, if the ledger is unusable
    return start_thread("polity voter", _Voting(client, closed, log).run, path, node, events)


class _Voting:
    def __init__(self, client: Client, closed: Stop, log: Callable[[], logging.Logger]) -> None:
        self._client = client
        self._closed = closed
        self._log = log
        self._cleanup_at_s = 0.0

    def run(self, path: str, node: str, events: Iterable[Event] | None) -> None:
        ledger, namespace = Ledger.open(path, node), self._client.settings.namespace
        tag = OwnTag(namespace, node)

        @cache
        def voter_for(log: logging.Logger) -> Voter:
            return Voter(ledger, namespace, logger=cast(logging.Logger, _Rewording(log)))

        def answer(serf: SerfClient, event: Event | None) -> None:
            if event is not None:
                voter_for(self._log()).take(event, serf.respond, partial(tag.is_set, serf))
            self._remove_unused_run_files(node)

        with closing(ledger):
            try:
                if events is None:
                    connect = partial(connect_to_serf, self._client.settings)
                    subscribe(connect, namespace, answer, stop=self._closed, on_change=self._log_disconnect)
                    return
                for event in self._until_closed(events):
                    try:
                        answer(self._client.serf(), event)
                    except (SerfUnreachable, SerfTimeout, SerfProtocolError) as error:
                        self._log().warning("%s", error)
            except PolityError as error:
                if not self._closed.is_set():
                    self._log().error("%s has stopped voting: %s. %s", node, error, library_text(error.hint))

    def _remove_unused_run_files(self, node: str) -> None:
        """Remove unused run files periodically, since this node has no agent or hook that would do so."""
        if monotonic() >= self._cleanup_at_s:
            self._cleanup_at_s = monotonic() + _CLEANUP_INTERVAL_S
            with suppress(OSError), no_fork():
                remove_unused(self._client.settings.state_dir, self._client.settings.namespace, node)

    def _until_closed(self, events: Iterable[Event]) -> Iterator[Event | None]:
        """Yield the caller's events until `closed` is set, and None periodically while a stream is idle."""
        if not isinstance(events, Stream):
            yield from takewhile(lambda _: not self._closed.is_set(), events)
            return
        while True:
            try:
                event = events.next(_TICK_S)
            except StreamOverflow as gap:
                self._log().warning("%s", gap)
                continue
            except StreamClosed:
                return
            if self._closed.is_set():
                return
            yield event

    def _log_disconnect(self, change: Change) -> None:
        if change.error is not None:
            self._log().warning("%s", change.error)


class _Rewording(logging.LoggerAdapter[logging.Logger]):
    """Selects the library's wording for the hints that the voter logs."""

    @override
    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        self.logger.log(
            level, msg, *(library_text(arg) if isinstance(arg, str) else arg for arg in args), **options
        )
