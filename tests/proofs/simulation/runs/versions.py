"""How the voters of earlier versions read and write the leases of a ledger that today's agent uses too.

None of them knows a note, and each adds the bound to all its answers. The rest of the voter is today's code.
"""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import places
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import leases
from polity_cli.core.voter.ledger import Ledger

TODAY = "today"
_RESTART = "UPDATE lease SET at_ms = ?1, boot = ?2 WHERE boot NOT IN ('', ?2) AND role NOT BETWEEN ?3 AND ?4"


class _Today(Ledger):
    unknown = (m.Beat,)
    """The messages that get no answer. Today's agent gives beats to its `HeartbeatVoter`."""

    def close(self):
        """The connection belongs to another ledger."""


class _Aging(_Today):
    """4a22099b records how far its rows have run, and resumes them after a reboot."""

    unknown = m.Beat, m.AskExcerpt

    def _rows(self, condition, *values):
        return leases._load(self._db, condition, *values)

    def lease(self, role):
        rows = self._rows("role IN (?, '')", role)
        node, term, left_ms = rows.get(role, (None, 0, 0))
        older_ms = rows.get(VOTER_LIST, (None, 0, 0))[2]
        return m.Leased(node, term, leases._seconds(left_ms), leases._seconds(older_ms))

    def _queue(self, role, tenure):
        _, term, left_ms = self._rows("role = ?", role).get(role, (None, 0, 0))
        return super()._queue(role, tenure)._replace(lease_term=term, lease_ms=left_ms)

    def has_heartbeats(self, role):
        return False

    def running_leases(self):
        rows, released = self._rows("lasts_s > 0"), leases._released(self._db)
        return [m.RunningLease(role, *row) for role, row in rows.items() if row[2] and role not in released]

    def leased_s(self):
        commands = (it.left_ms for it in self.running_leases() if not places.is_place(it.role))
        return leases._seconds(max(commands, default=0))


class _Restarting(_Aging):
    """eca6b01 starts each row again after a reboot, and hands on no lists of leases."""

    unknown = (*_Aging.unknown, m.ListLeases, m.RenewMany)

    def _rows(self, condition, *values):
        self._restart()
        return super()._rows(condition, *values)

    def _restart(self):
        values = leases._now_ms(), leases.boot_id(), *leases._PLACES
        if self._db.execute("SELECT 1 FROM lease WHERE boot NOT IN ('', ?)", (values[1],)):
            self._db.execute(_RESTART, values)

    def give_lease(self, query):
        self._restart()
        super().give_lease(query)

    def age_leases(self):
        pass


class _Queueless(_Restarting):
    """290e780 takes the places of waiters for leases of commands."""

    unknown = (*_Restarting.unknown, m.AskQueue)

    def leased_s(self):
        return leases._seconds(max((it.left_ms for it in self.running_leases()), default=0))


_LEDGERS = {TODAY: _Today, "4a22099b": _Aging, "eca6b01": _Restarting, "290e780": _Queueless}
EARLIER = tuple(_LEDGERS)[1:]


def seen_by(version, ledger):
    """The same connection, as a process of this version uses it that lacks the agent's memory."""
    return _LEDGERS[version](ledger._db)
