"""Gives the roles of a simulated cluster a history, at times of day that are relative to NOW."""

import time

NOW = int(time.time())


class History:
    """The changes of one role, in the order in which they are made."""

    def __init__(self, cluster, role):
        self._cluster, self._role = cluster, role

    def fill(self, node, at, reason="", slot=""):
        self._session(node, at).elect(self._role, reason=reason, slot=slot)
        return self

    def empty(self, at, reason=""):
        self._session("n2", at).recall(self._role, reason=reason)
        return self

    def _session(self, node, at):
        for ledger in self._cluster.ledgers():
            ledger.time_of_day = NOW + at
        return self._cluster.session(node)
