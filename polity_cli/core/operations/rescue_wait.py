"""Tells a rescue, which a waiting process must outlast, from two clusters that stay apart.

Until all survivors have joined the rescued cluster, operations fail with TwoPolities. Nothing starts after
that error, so mutual exclusion does not depend on whether the process then waits or exits.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from math import inf

from polity_cli.core.client.affiliations import AFFILIATION_S, read_affiliations
from polity_cli.core.client.agent_records import first_pages
from polity_cli.core.client.broadcast import multiple_clusters_error
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import NO_POLITY, Page
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.fields import Garbled
from polity_cli.core.wire.rescue_notes import RESCUE, decode_notes
from polity_cli.errors import NoQuorum, TwoPolities
from polity_cli.system.clock import Deadline, boottime_s

_OWN_AGENT_ATTEMPTS = 3
"""A job that does not wait has no other retry, and must not fail because its agent is briefly busy."""


class RescueUnderWay(TwoPolities):
    """A rescue has replaced a cluster, and some of its nodes have yet to join the new one."""


class RescueWatch:
    """Notices that the cluster was rescued while a process waited. `rescued_s` is then the `boottime_s`.

    The survivors may not know the previous holder's lease, and the waiter's own is the best estimate of it.
    It counts from the rescue, because the holder may have kept its quorum for longer than the waiter did.
    """

    def __init__(self) -> None:
        self.rescued_s = -inf
        self._floor: int | None = None

    def observe(self, cluster_id: bytes) -> None:
        """Note the ID of the cluster in use. Each rescue raises its floor (`consensus/term_floor.py`)."""
        floor = floor_of(cluster_id)
        if self._floor is None:
            self._floor = floor
        elif floor > self._floor:
            self._floor = floor
            self.rescued_s = boottime_s()

    @contextmanager
    def observing(self, session: Session) -> Iterator[None]:
        """Note the cluster that an attempt has used, however it ends."""
        try:
            yield
        except NoQuorum, TwoPolities:
            if session.records.current is None:  # any rescued cluster that appears later may be new
                self.observe(NO_POLITY)
            raise
        finally:
            if session.records.current is not None:
                self.observe(session.records.current.polity)


@contextmanager
def recognising_rescues(session: Session, *, was_waiting: bool) -> Iterator[None]:
    """Turn TwoPolities into RescueUnderWay if a rescue is its cause. Raises SerfError."""
    try:
        yield
    except TwoPolities as error:
        if not _is_due_to_rescue(session, error, was_waiting=was_waiting):
            raise
        newest = max(error.clusters, key=floor_of)
        behind = {*nodes for cluster_id, nodes in error.clusters.items() if cluster_id != newest}
        names = ", ".join(sorted(behind)) or session.node
        raise RescueUnderWay(
            f"the cluster was rescued, but these nodes have not joined the new cluster yet: {names}",
            hint="`polity agent --vote` joins once its node's work has stopped, and logs any other obstacle. "
            "With permanent voters, follow the steps in `polity voters rescue --help`",
        ) from error


def check_has_joined(session: Session) -> None:
    """Raise PolityError if the session uses a rescued cluster that this node may not have joined.

    A process that cannot read the node's ledger gets its voter list from whichever voter answers first.
    """
    voter_list = session.records.current
    if session.ledger is not None or not session.has_agent or voter_list is None:
        return
    if not floor_of(voter_list.polity):
        return
    own = _own_page(session)
    if own is not None and own.polity not in (voter_list.polity, NO_POLITY):
        voters = {entry.node: voter_list.polity for entry in voter_list.voters}
        raise multiple_clusters_error(voter_list.polity, voters | {session.node: own.polity})


def _own_page(session: Session) -> Page | None:
    """Ask the local agent for its voter list. Returns None if its ledger is faulty. Raises NoQuorum."""
    node = session.node
    for _ in range(_OWN_AGENT_ATTEMPTS):
        pages = dict(first_pages(session.connections.send_to_agents, [node], Deadline(ANSWER_S)))
        if node in pages:
            return pages[node]
        if session.ledger_reader.fault is not None:
            return None
        if any(report.disk_fault for report in read_reports(session, [node], roles=()).values()):
            return None
    raise NoQuorum(
        f"cannot check whether {node} has joined the rescued cluster: its polity agent does not answer",
        hint=f"try again, or run `polity doctor` on {node}",
    )


def _is_due_to_rescue(session: Session, error: TwoPolities, *, was_waiting: bool) -> bool:
    newest = max(error.clusters, key=floor_of, default=NO_POLITY)
    if not floor_of(newest):
        return False
    nodes = {session.node}.union(*error.clusters.values())
    states = read_affiliations(session.ask_agents, nodes, Deadline(AFFILIATION_S))
    if any(state.has_quorum and state.polity != newest for state in states.values()):
        return False

    predecessors, is_certain = _predecessors_of(session, newest, nodes)
    if error.clusters.keys() <= {newest, *predecessors}:
        return True
    # A rescue of permanent voters is announced nowhere, and a busy agent may not answer. Without proof, new
    # commands still fail, so that cron reports the conflict.
    has_permanent_voter = any(member.votes and not member.auto for member in session.members())
    return was_waiting and (has_permanent_voter or not is_certain)


def _predecessors_of(session: Session, cluster_id: bytes, nodes: Collection[str]) -> tuple[set[bytes], bool]:
    """Return the clusters that `cluster_id` has replaced, and whether no silent node could know better."""
    silent = set(nodes)
    for node, answer in dict(session.ask_agents(nodes, RESCUE, {}, Deadline(ANSWER_S))).items():
        with suppress(Garbled):
            if rescue := decode_notes(answer.get("notes")).rescue_of(cluster_id):
                return set(rescue.predecessors), True
            silent.discard(node)
    return set(), not silent
