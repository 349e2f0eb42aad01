"""Detects when a Serf encryption key is removed, which may exclude a node that knows the agent's token.

Serf has no event for this, and listing the keys queries all nodes. But a removal is itself a query, so the
agent polls Serf's query clock, and searches the recent log when that has advanced.

The log is not enough after Serf has restarted, or after a burst has displaced lines. A voter then lists the
keys. A non-voter never lists them, and assumes that they have changed.
"""

import secrets
from collections.abc import Callable
from math import inf

from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.recent_log import RecentLog, message_of
from polity_cli.serf.types import SerfKeyError
from polity_cli.system.clock import monotonic, uniform
from polity_cli.system.stop import Stop

_REMOVAL = "serf: Received remove-key query"
_INSTALLATION = "serf: Received install-key query"
_NO_ENCRYPTION = frozenset({""})
_RECONNECT_S = 1.0
_POLL_S = 2.0
"""The interval between polls. It is well below the time for which a replaced token stays valid."""
_IDLE_S = 300.0
"""The log is also read this often without a query, because Serf may process a removal late."""
_REPLAY_PAUSE_S = 0.25
_LIST_TIMEOUT_S = 60.0
"""The timeout for listing the keys. It is longer than Serf waits for a silent node."""
_LIST_WITHIN_S = 30.0
"""After a change all voters list the keys again, spread over this time."""


class KeyWatch:
    """Calls `on_removal` whenever Serf stops accepting a key, or starts to encrypt.

    The callback's argument is False on a non-voter that only assumes a change.
    """

    def __init__(
        self, connect: Callable[[], SerfClient], on_removal: Callable[[bool], None], votes: Callable[[], bool]
    ) -> None:
        self._votes = votes
        self._connect = connect
        self._on_removal = on_removal
        self._keys: frozenset[str] = frozenset()
        self._query_time: str | None = None
        self._polled_s = self._read_at_s = -inf
        self._list_at_s = inf
        self._may_have_missed = False

    def run(self, stop: Stop) -> None:
        while not stop.is_set():
            try:
                with self._connect() as serf:
                    self._follow(serf, stop)
            except SerfError:  # the voter already logs that Serf is unreachable
                stop.wait(_RECONNECT_S)

    def _follow(self, serf: SerfClient, stop: Stop) -> None:
        self._query_time = None
        self._polled_s = monotonic()
        self._may_have_missed = True
        self._update_keys(serf)
        log = RecentLog(serf, _REPLAY_PAUSE_S)
        is_encrypted = self._keys != _NO_ENCRYPTION  # this changes only with a restart
        while not stop.is_set() and not serf.closed:
            if is_encrypted:
                self._poll(serf, log)
            serf.wait_any([], _POLL_S if is_encrypted else _IDLE_S)  # returns early if Serf exits

    def _poll(self, serf: SerfClient, log: RecentLog) -> None:
        previous_s, self._polled_s = self._polled_s, monotonic()
        query_time = serf.stats().get("serf", {}).get("query_time")
        has_query = query_time != self._query_time
        self._query_time = query_time
        if has_query or monotonic() >= self._read_at_s:
            # Read again at the next poll, because concurrent queries may advance the clock only once.
            self._read_at_s = -inf if has_query else monotonic() + _IDLE_S
            messages = set(map(message_of, log.read()))
            if _REMOVAL in messages:
                self._on_removal(True)
            if has_query and not log.covers(monotonic() - previous_s):
                self._may_have_missed = True
            if self._list_at_s == inf and (self._may_have_missed or messages & {_INSTALLATION, _REMOVAL}):
                self._list_at_s = monotonic() + uniform(_POLL_S, _LIST_WITHIN_S)
        if monotonic() >= self._list_at_s:
            self._update_keys(serf)

    def _update_keys(self, serf: SerfClient) -> None:
        known, self._keys = self._keys, _list_keys(serf, self._votes())
        if self._may_have_missed and known - self._keys:
            self._on_removal(self._votes())
        self._may_have_missed = False
        self._list_at_s = inf


def _list_keys(serf: SerfClient, may_query: bool) -> frozenset[str]:
    """Return the keys that all responding nodes have.

    Without `may_query`, return a random placeholder, so that the next comparison looks like a key removal.
    """
    if serf.stats().get("serf", {}).get("encrypted") != "true":
        return _NO_ENCRYPTION
    if not may_query:
        return frozenset({secrets.token_hex()})
    try:
        answer = serf.list_keys(timeout_s=_LIST_TIMEOUT_S)
    except SerfKeyError as error:
        if not error.answer.num_resp:
            raise
        answer = error.answer
    return frozenset(key for key, count in answer.keys.items() if count >= answer.num_resp - answer.num_err)
