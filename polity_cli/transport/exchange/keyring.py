"""Detects when a Serf encryption key is removed, which may exclude a node that knows the agent's token.

Serf has no event for this, and listing the keys queries all nodes. The agent therefore follows Serf's log,
which has a line for each removal at any `log_level`. It lists the keys when it connects, because Serf may
have restarted with a different key. A non-voter never lists them, and treats every restart as a key change.
"""

import random
import secrets
from collections.abc import Callable
from math import inf
from time import monotonic

from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import SerfKeyError
from polity_cli.system.stop import Stop

_REMOVAL = "serf: Received remove-key query"
_NO_ENCRYPTION = frozenset({""})
_TICK_S = 1.0
"""How often the thread checks the stop flag, or tries to reconnect to Serf."""
_LIST_TIMEOUT_S = 60.0
"""The timeout for listing the keys. It is longer than Serf waits for a silent node."""
_LIST_WITHIN_S = 30.0
"""After a removal all voters list the keys again, spread over this time."""


class KeyWatch:
    """Calls `on_removal` whenever Serf stops accepting a key, or starts to encrypt.

    The callback's argument is False on a non-voter that only assumes a change because Serf restarted.
    """

    def __init__(
        self, connect: Callable[[], SerfClient], on_removal: Callable[[bool], None], votes: Callable[[], bool]
    ) -> None:
        self._votes = votes
        self._connect = connect
        self._on_removal = on_removal
        self._keys: frozenset[str] = frozenset()

    def run(self, stop: Stop) -> None:
        while not stop.is_set():
            try:
                with self._connect() as serf:
                    self._follow(serf, stop)
            except SerfError:  # the voter already logs that Serf is unreachable
                stop.wait(_TICK_S)

    def _follow(self, serf: SerfClient, stop: Stop) -> None:
        known, self._keys = self._keys, _list_keys(serf, self._votes())
        if known - self._keys:
            self._on_removal(self._votes())
        # Without encryption the stream only has to notice Serf's restart.
        log = serf.monitor("ERR" if self._keys == _NO_ENCRYPTION else "INFO")
        list_at_s = inf
        while not stop.is_set():
            if (log.next(_TICK_S) or "").rstrip().endswith(_REMOVAL):
                self._on_removal(True)
                list_at_s = monotonic() + random.uniform(_TICK_S, _LIST_WITHIN_S)
            if monotonic() >= list_at_s:
                self._keys, list_at_s = _list_keys(serf, self._votes()), inf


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
