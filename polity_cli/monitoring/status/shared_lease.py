"""Reports a long lease on all roles, which a change of the voters may leave (`consensus/lease_list.py`)."""

from collections.abc import Iterator
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.lease_list import SHORT_S
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.election.leases import read_lease
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.monitoring.status.work import Level, Problem
from polity_cli.system.clock import Deadline

_TOLERATED_S = 2 * SHORT_S
"""Any change may leave SHORT_S, and a rescue twice that. Such a wait is over before anyone could react."""


class SharedLease:
    """Reads the shared lease. Only a change of the voters extends it, so most reads need no query."""

    def __init__(self) -> None:
        self._left_s = 0
        self._checked_epoch = 1
        """An epoch in which the lease is known to be short. No change comes before the first one."""

    def update(self, session: Session, deadline: Deadline) -> None:
        """Ask a quorum if necessary. Without one, the result stays as it was."""
        with suppress(NoQuorum):
            voter_list = session.voter_list(deadline=deadline)
            if voter_list.epoch != self._checked_epoch:
                self._left_s = read_lease(session, VOTER_LIST, deadline).older_s
                if self._left_s <= _TOLERATED_S and not voter_list.is_joint:
                    self._checked_epoch = voter_list.epoch

    def problems(self) -> Iterator[Problem]:
        if self._left_s > _TOLERATED_S:
            text = (
                f"no role can fail over for another {duration(self._left_s)}, because a change of the voters "
                "has merged long leases into one lease on all roles"
            )
            hint = (
                "no command shortens a lease, so keep the holders running until then. This happens if the "
                "node that changed the voters had polity 0.13.0, or no direct connections to most of them. "
                "Check that with `polity doctor` on each voter"
            )
            yield Problem(Level.ERROR, ProblemKind.SHARED_LEASE, None, text, hint)
