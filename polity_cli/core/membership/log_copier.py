"""Runs the copy of the roles' logs in `polity agent`, and answers other nodes' questions about it."""

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.config.paths import file_of
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.operations.log_copy import copy_logs
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.log_store import FILE_KIND, LogStore
from polity_cli.core.wire.log_pages import LOG_PAGE, LOGS_COPIED
from polity_cli.errors import LedgerError, PolityError
from polity_cli.system.clock import backoff_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

_RETRY_S = 1.0, 300.0
"""The first and longest retry delays. A new voter list or a leaving node ends the wait."""


class LogCopier:
    """Copies the logs whenever `node` has become a voter. `topics` are the questions that it answers."""

    def __init__(self, client: Client, node: str, stop: Stop) -> None:
        self.topics = {
            LOG_PAGE: Topic(self._answer_page, reads_disk=True),
            LOGS_COPIED: Topic(self._answer_progress, reads_disk=True),
        }
        self._client = client
        self._node = node
        self._stop = stop
        self._is_due = threading.Event()
        self._is_awaited = False

    def check_soon(self) -> None:
        """Note that the voter list has changed. This may be called from any thread."""
        self._is_due.set()

    def run(self) -> None:
        failures = 0
        self.check_soon()  # the agent may have stopped during a copy
        while not self._stop.is_set():
            self._is_due.wait(backoff_s(failures, *_RETRY_S) if failures else None)
            self._is_due.clear()
            try:
                self.copy_if_due()
                failures = 0
            except (PolityError, OSError) as error:
                failures += 1
                if not self._stop.is_set():
                    logger.info(
                        "cannot copy the roles' logs yet; trying again: %s", error, extra=occurrence(failures)
                    )

    def copy_if_due(self) -> None:
        """Copy the logs if this voter needs them. Raises PolityError and OSError."""
        with self._open() as (_, store):
            copy = store.pending()
        # A change must not compete with the copy for the CPU, unless a node is about to disappear.
        if copy is None or (copy.voter_list.is_joint and not self._is_awaited):
            return
        with self._client.session(self._stop) as session:
            if copy_logs(session):
                logger.info("copied the roles' logs from the other voters")
        self._is_awaited = False

    def _answer_page(self, body: Body) -> Body:
        with suppress(LedgerError), self._open() as (me, store):
            if body.get("polity") == me.polity and isinstance(after := body.get("after"), str):
                return store.page(after).data()
        return {}

    def _answer_progress(self, body: Body) -> Body:
        with suppress(LedgerError), self._open() as (me, store):
            if store.pending() is not None:
                self._is_awaited = True
                self.check_soon()
                return {"is_done": False}
            # The epoch before a stable voter list is the joint one, which has all of its voters.
            if isinstance(epoch := body.get("epoch"), int):
                return {"is_done": me.epoch >= epoch - 1}
        return {}

    @contextmanager
    def _open(self) -> Iterator[tuple[VoterIdentity, LogStore]]:
        """Open the ledger briefly, because an idle connection would keep its cache in memory."""
        place = self._client.settings.state_dir, self._client.settings.namespace, self._node
        ledger = Ledger.open_existing(ledger_path(*place), self._node)
        if ledger is None:
            raise LedgerError(f"the ledger {ledger_path(*place)} is missing")
        with closing(ledger):
            yield ledger.me(), LogStore(ledger, file_of(*place, FILE_KIND))
