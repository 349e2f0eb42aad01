"""Keeps the nodes of a large group quiet while one agent bootstraps the cluster and trims its voter list.

Both steps involve every node. If all nodes held an election meanwhile, each would connect to all others.
"""

from contextlib import suppress

from polity_cli.core.client.agent_records import first_pages, whole_record
from polity_cli.core.client.cluster_choice import may_be_from_stale_node
from polity_cli.core.client.first_list import SMALL_GROUP, awaits_trim
from polity_cli.core.client.large_groups import all_await_cluster, awaits_cluster, may_become_large
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import MAX_VOTERS, VoterList
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import FoundingRefused, LedgerError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

_LONGEST_WAIT_S = 60.0
"""By then, several agents have had their turn."""
_WAIT_SHARE = 2 / 3
"""The rest of the timeout is for the election and, if it is long enough, for a bootstrap."""
_BOOTSTRAP_CHECKS_S = 4 * ANSWER_S
"""With less time left, `found` and `find_existing_cluster` shorten their checks for a second cluster."""
_POLL_S = MEMBERS_CACHE_S / 2


def bootstrap_ballot(session: Session) -> Ballot:
    """Return the ballot of the latest bootstrap attempt that has reached this node, or ZERO if unknown."""
    with suppress(LedgerError):
        if session.ledger is not None:
            return session.ledger.register(VOTER_LIST).promised
    return ZERO


def waiting_limit(deadline: Deadline) -> Deadline:
    """Return the time at which an election with this deadline stops waiting for the agents."""
    return deadline.within(min(_LONGEST_WAIT_S, _WAIT_SHARE * deadline.left_s()))


def wait_for_group_start(session: Session, limit: Deadline, deadline: Deadline) -> bool:
    """Give the agents of a large new group until `limit`. In any other cluster, return False at once.

    Raises FoundingRefused if a bootstrap is still running at the deadline, and the errors of `records.find`.
    """
    members = session.last_members or session.members()
    if len(members) > SMALL_GROUP and not any(node.votes for node in members):
        session.records.find(deadline)  # lasts until the first agents are up, whose tags show what they do
        members = session.members()
    # Only a recent start justifies the delay, because drains can prevent a trim for good.
    if not may_become_large(members) or not any(map(awaits_cluster, members)) or not limit.left_s():
        return False
    _wait_for_bootstrap(session, limit, deadline)
    if session.records.stored() is None and all_await_cluster(session.members()):
        return True
    voter_list = _local_list(session, deadline) or session.records.find(deadline)
    with waiting_for("the agents to choose the voters of the new cluster"):
        while awaits_trim(voter_list, session.connections.settings.reconcile):
            if not limit.left_s() or session.stop.wait(_POLL_S):
                break
            session.records.current = None  # the election must not use the list from before the wait
            voter_list = _local_list(session, deadline) or voter_list
    # Fetching the list again would go to every node, until the agent's links have caught up with the trim.
    if session.ledger is None and voter_list and not may_be_from_stale_node(session.voters, voter_list):
        session.records.current = voter_list
    return True


def check_time_for_bootstrap(session: Session, deadline: Deadline) -> None:
    """Raise FoundingRefused if a bootstrap is still needed, but too little time is left for a safe one."""
    if session.records.stored() is None and deadline.left_s() < _BOOTSTRAP_CHECKS_S:
        raise FoundingRefused(
            "the agents have not bootstrapped the cluster, and too little time is left to check whether "
            "one already exists",
            hint="see the log of `polity agent`, or try again with a timeout of 60 seconds",
        )


def _local_list(session: Session, deadline: Deadline) -> VoterList | None:
    """Return this node's voter list. Another user's command, or one older than the ledger, asks the agent."""
    if session.ledger is not None:
        return session.records.stored()
    send = session.connections.send_to_agents
    deadline = deadline.within(ANSWER_S)
    page = dict(first_pages(send, [session.node], deadline)).get(session.node)
    if page is None or page.polity == NO_POLITY:
        return None
    return whole_record(send, session.node, page, deadline)


@waiting_for("the agents to bootstrap the cluster")
def _wait_for_bootstrap(session: Session, limit: Deadline, deadline: Deadline) -> None:
    """Wait until `limit`, or until `deadline` once an attempt has begun, which another would interrupt."""
    ballot = bootstrap_ballot(session)
    while session.records.stored() is None and _agents_can_bootstrap(session):
        if not limit.left_s() and bootstrap_ballot(session) == ballot:
            return
        if not deadline.left_s():
            first = min(node.name for node in session.last_members if awaits_cluster(node))
            raise FoundingRefused(
                "the agents are bootstrapping the cluster, and did not finish in time",
                hint=f"try again. If that fails too, see the log of `polity agent` on {first}",
            )
        if session.stop.wait(min(_POLL_S, deadline.left_s())):
            return


def _agents_can_bootstrap(session: Session) -> bool:
    """Return whether the agents will bootstrap, at the latest when those on the other nodes have started."""
    members = session.members()
    alive = [node for node in members if node.status == MemberStatus.ALIVE]
    if not all_await_cluster(members):
        return False
    expected = max(node.expects for node in alive)
    return expected <= len(alive) and max(expected, sum(node.votes for node in alive)) <= MAX_VOTERS
