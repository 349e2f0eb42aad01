"""Checks whether a role exists when a client asks for a name that this node does not know.

Any client can make up names. These lookups therefore run in their own thread, where they cannot delay a real
role. They are limited to a few queries per second, and only the latest results are cached.
"""

import asyncio
from math import inf

from polity_cli.monitoring.http.holding import REFRESH_S, VALID_S
from polity_cli.monitoring.http.quorum import ListedTenures, Quorum
from polity_cli.monitoring.http.quorum_worker import QuorumWorker
from polity_cli.system.clock import boottime_s

_PAUSE_S = 0.25
"""The pause after each query, which limits the load that invented names put on the voters."""
_MAX_LIST_COST = 100
"""However many names clients invent, a list is fetched only if it is quicker than this many queries."""
_MAX_WAITING = 32
"""Additional clients do not wait for the voters, so that they cannot use up the server's connections."""


class UnknownNames:
    """Looks up unknown names. It is owned by the server's event loop, where one task calls `run`."""

    def __init__(self, quorum: Quorum) -> None:
        self.voters = QuorumWorker("http-unknown-names", quorum)
        self._answers: dict[str, tuple[float, bool]] = {}
        self._list: tuple[float, ListedTenures | None] = -inf, None
        self._waiting = 0
        self._wanted: set[str] = set()
        self._done = asyncio.Event()

    async def exists(self, role: str) -> bool | None:
        """Return whether a node has ever held `role`, or None if the voters have not responded."""
        asked_s, exists = self._cached(role)
        now_s = boottime_s()
        if now_s > asked_s + REFRESH_S:
            if len(self._wanted) < _MAX_WAITING:
                self._wanted.add(role)
            self.voters.has_work.set()
            if now_s > asked_s + VALID_S and self._waiting < _MAX_WAITING and not self.voters.has_just_failed:
                self._waiting += 1
                try:
                    await self._done.wait()
                finally:
                    self._waiting -= 1
                asked_s, exists = self._cached(role)
        return exists if boottime_s() <= asked_s + VALID_S else None

    async def run(self) -> None:
        await self.voters.serve(self._answer_wanted, _PAUSE_S)

    async def _answer_wanted(self) -> bool:
        roles, done = self._wanted, self._done
        self._wanted, self._done = set(), asyncio.Event()
        is_asked = await self._ask(roles)
        done.set()
        return is_asked

    def _cached(self, role: str) -> tuple[float, bool]:
        """Return when the voters were last asked about a role, and whether it existed."""
        answer = self._answers.get(role, (-inf, False))
        listed_s, listed = self._list
        if listed is None or listed_s < answer[0]:
            return answer
        name_and_tenure = listed.find(role)
        return listed_s, name_and_tenure is None or not name_and_tenure[1].is_initial

    async def _ask(self, roles: set[str]) -> bool:
        """Ask for the list of all roles, or else about one role. Return False if the cache has them all."""
        now_s = boottime_s()
        role = min(roles, key=self._cached)
        if now_s <= self._cached(role)[0] + REFRESH_S:
            return False
        self._answers = {
            name: answer for name, answer in self._answers.items() if now_s <= answer[0] + VALID_S
        }
        is_several = len(roles | self._answers.keys()) > 1 or now_s <= self._list[0] + VALID_S
        match await self.voters.ask(_query, role, is_several):
            case ListedTenures() as listed:
                self._list = now_s, listed
            case (asked_s, exists):
                self._answers[role] = asked_s, exists
        return True


def _query(quorum: Quorum, role: str, may_list: bool) -> ListedTenures | tuple[float, bool]:
    """Return the list of all roles, or else when the voters were asked about `role` and whether it exists."""
    is_quicker = may_list and quorum.lists_every_role and quorum.is_listing_quicker(_MAX_LIST_COST)
    listed = quorum.all_roles() if is_quicker else None
    if listed is not None and not listed.is_short:  # the ledger may have just become large
        return listed
    return boottime_s(), not quorum.role(role)[1].is_initial
