"""Measures for how long the holders of a role have been gone from Serf, for `take_over.py`."""

from collections.abc import Iterable
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.election.crowd import PRESENT
from polity_cli.core.election.timing import MAX_BLIND_S
from polity_cli.system.clock import Deadline, boottime_s


class AbsenceTimer:
    """Polls Serf only for the voters and some holders, because a list of all members can be long.

    A holder's absence counts only during an unbroken series of observations of that holder: Serf must show a
    quorum of the voters at each one, and no two may be more than MAX_BLIND_S apart.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._holders: set[str] = set()
        self._present: set[str] = set()
        self._gone_since_s: dict[str, float] = {}
        self._observed_s = -inf

    def add(self, holders: Iterable[str]) -> None:
        """Include these nodes in all further observations."""
        self._holders.update(holders)

    def observe(self, deadline: Deadline) -> None:
        """Read the status of the voters and the holders from Serf."""
        voter_list = self._session.voter_list(deadline=deadline)
        statuses = self._session.status_of(self._holders | {voter.node for voter in voter_list.voters})
        self._present = {node for node, status in statuses.items() if status in PRESENT}
        now_s = boottime_s()
        earlier = self._gone_since_s if now_s - self._observed_s <= MAX_BLIND_S else {}
        self._observed_s = now_s
        # A Serf agent that has lost most voters is probably isolated itself.
        gone = self._holders - self._present if voter_list.has_quorum_on(self._present) else set()
        self._gone_since_s = {node: earlier.get(node, now_s) for node in gone}

    def is_present(self, holder: str) -> bool:
        """Return whether the latest observation found the holder."""
        return holder in self._present

    def gone_since_s(self, holder: str) -> float | None:
        """Return the `boottime_s` since which the holder's absence counts, or None if it does not."""
        return self._gone_since_s.get(holder)
