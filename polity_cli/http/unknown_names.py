"""Finds out whether a role exists that a client asks for, and that this node has never heard of.

Any client can invent names. So they have a thread of their own and never delay a real role, they cause a few
queries a second at most, and only the latest answers are cached.
"""

import asyncio
import threading
from concurrent.futures import Future
from math import inf

from polity_cli.http.holding import REFRESH_S, VALID_S
from polity_cli.http.quorum import SESSION_S, Quorum, RoleList
from polity_cli.system.clock import boottime_s
from polity_cli.system.threads import shared_future

_PAUSE_S = 0.25
"""The pause after each query."""
_LIST_WORTH = 100
"""However many names clients invent, a list is fetched only if it is quicker than this many queries."""
_MAX_WAITING = 32
"""More clients get no answer from the voters, so that they do not occupy the server's connections."""


class UnknownNames:
    """Call `run` in a dedicated thread, `exists` on the server's event loop, and `stop` from any thread."""

    def __init__(self, quorum: Quorum) -> None:
        self.quorum = quorum
        self._answers: dict[str, tuple[float, bool]] = {}
        self._list: tuple[float, RoleList | None] = -inf, None
        self._waiting = 0
        self._changed = threading.Condition()
        self._next: tuple[set[str], Future[None]] = set(), shared_future()
        self._is_stopped = False

    async def exists(self, role: str) -> bool | None:
        """Return whether a node has ever held `role`, or None if the voters have not told."""
        asked_s, exists = self._cached(role)
        now_s = boottime_s()
        if now_s > asked_s + REFRESH_S:
            done = self._request(role)
            may_wait = self._waiting < _MAX_WAITING and now_s >= self.quorum.failed_s + VALID_S
            if now_s > asked_s + VALID_S and may_wait:
                self._waiting += 1
                try:
                    await asyncio.wrap_future(done)
                finally:
                    self._waiting -= 1
                asked_s, exists = self._cached(role)
        return exists if boottime_s() <= asked_s + VALID_S else None

    def stop(self) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def run(self) -> None:
        """Ask the voters until `stop` is called."""
        while not self._is_stopped:
            with self._changed:
                self._changed.wait_for(lambda: self._is_stopped or self._next[0], SESSION_S)
                (roles, done), self._next = self._next, (set(), shared_future())
            is_asked = bool(roles) and self._ask(roles)
            done.set_result(None)
            if not roles:
                self.quorum.close()
            if is_asked:
                with self._changed:
                    self._changed.wait_for(lambda: self._is_stopped, _PAUSE_S)

    def _request(self, role: str) -> Future[None]:
        with self._changed:
            roles, done = self._next
            if len(roles) < _MAX_WAITING:
                roles.add(role)
            self._changed.notify()
            return done

    def _cached(self, role: str) -> tuple[float, bool]:
        """Return when the voters were last asked about a role, and whether it existed."""
        answer = self._answers.get(role, (-inf, False))
        listed_s, listed = self._list
        if listed is None or listed_s < answer[0]:
            return answer
        found = listed.find(role)
        return listed_s, found is None or found[1].term > 0

    def _ask(self, roles: set[str]) -> bool:
        """Ask for the list of all roles, or else about one role. Return False if the cache has them all."""
        now_s = boottime_s()
        role = min(roles, key=self._cached)
        if now_s <= self._cached(role)[0] + REFRESH_S:
            return False
        self._answers = {name: it for name, it in self._answers.items() if now_s <= it[0] + VALID_S}
        is_several = len(roles | self._answers.keys()) > 1 or now_s <= self._list[0] + VALID_S
        with self.quorum.attempt():
            is_listing = is_several and self.quorum.is_listing_quicker(_LIST_WORTH)
            if is_listing and (listed := self.quorum.all_roles()):
                self._list = now_s, listed
                return True
            self._answers[role] = boottime_s(), self.quorum.role(role)[1].term > 0
        return True
