"""Records and reads the leases of roles, and of the places in their queues."""

from contextlib import suppress

from polity_cli.core.client import queries
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.records import VoterListRecords
from polity_cli.core.client.role_names import RoleNames
from polity_cli.core.consensus.messages import Lease, RunningLease
from polity_cli.core.consensus.places import Place, UnfitNote
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.lending import report_end
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError
from polity_cli.system.clock import Deadline


class Leases:
    """The requests about leases of a session on `node`. They raise the errors of any session's operation."""

    def __init__(
        self,
        voters: Broadcaster,
        records: VoterListRecords,
        names: RoleNames,
        *,
        node: str,
        ledger: LedgerReader,
        agent: AgentAddress,
    ) -> None:
        self._voters = voters
        self._records = records
        self._names = names
        self._node = node
        self._ledger = ledger
        self._agent = agent

    def renew(self, role: str, term: int, lasts_s: int, *, deadline: Deadline) -> None:
        """Have a quorum record a lease: this node may run a command for `role` in `term` for `lasts_s`."""
        role = self._names.name_of(role, deadline=deadline)
        with self._records.tracking(deadline) as voter_list:
            queries.renew(self._voters, voter_list, role, self._node, term, lasts_s, deadline=deadline)

    def renew_place(self, role: str, place: Place | UnfitNote, lasts_s: int, *, deadline: Deadline) -> None:
        """Have a quorum record a place in the queue for `lasts_s`. With 0 seconds, the waiter leaves.

        `role` is spelt as the voters know it.
        """
        name = place.name(role)
        term = place.ticket if lasts_s else place.ticket + 1
        with self._records.tracking(deadline) as voter_list:
            queries.renew(self._voters, voter_list, name, place.holder, term, lasts_s, deadline=deadline)

    def latest(self, role: str, *, deadline: Deadline) -> list[Lease]:
        """Return the latest lease of `role` that each voter of a quorum knows."""
        role = self._names.name_of(role, deadline=deadline)
        with self._records.tracking(deadline) as voter_list:
            return queries.leases(self._voters, voter_list, role, deadline=deadline)

    def latest_of_place(self, role: str, place: Place, *, deadline: Deadline) -> list[Lease]:
        """Like `latest`, for a place in the queue of `role`."""
        with self._records.tracking(deadline) as voter_list:
            return queries.leases(self._voters, voter_list, place.name(role), deadline=deadline)

    def running(self, deadline: Deadline) -> list[tuple[RunningLease, ...]]:
        """Return the unexpired leases and queue entries that each voter of a quorum knows."""
        with self._records.tracking(deadline) as voter_list:
            answers = queries.list_leases(self._voters, voter_list, deadline=deadline)
            return [answer.leases for answer in answers]

    def ended(self, role: str, node: str, *, deadline: Deadline) -> int | None:
        """Return the term in which a command for `role` last exited on `node`.

        Returns 0 if no command has exited there, and None if that node's voter does not answer.
        """
        cluster_id = self._records.require(deadline).polity
        role = self._names.name_of(role, deadline=deadline)
        return queries.ask_end(self._voters, role, node, cluster_id=cluster_id, deadline=deadline)

    def note_end(self, role: str, term: int, cluster_id: bytes) -> None:
        """Record with this node's voter, if possible, that all commands up to this term have exited here."""
        save_end(self._agent, self._ledger.ledger, role, term, cluster_id)


def save_end(agent: AgentAddress, ledger: Ledger | None, role: str, term: int, cluster_id: bytes) -> None:
    """Record in the local ledger, directly or through the agent, that a term's commands have exited."""
    if ledger is None or agent.is_known:  # the agent then has another state directory
        report_end(agent, role, term, cluster_id)
    if ledger is not None:
        with suppress(LedgerError):  # the next holder then waits for the lease
            ledger.save_end(role, term, cluster_id)
