"""Collects the facts from which `policy.py` decides how the voter list changes.

Every voter regularly collects them without sending queries. Only the node whose turn it is to make a change
verifies those facts, because each query may start a hook on every node.

A voter is *replaceable* (`Node.auto`) if a spare may take its place, and otherwise *permanent*.
"""

from collections.abc import Collection

from polity_cli.core.client.first_list import awaits_trim, is_automatic
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import heard_by_voters
from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.membership.placement import positions_of
from polity_cli.core.membership.policy import ROLLING_REBOOT, Absence, VoterFacts, next_change, nodes_of
from polity_cli.core.membership.voter_health import NO_FINDINGS, ObservedHealth
from polity_cli.core.membership.voters import VoterListStatus
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.departures import has_left
from polity_cli.core.operations.drains import is_drained, list_drained, list_marks, seemingly_drained
from polity_cli.core.operations.reports import alive_nodes, read_reports
from polity_cli.core.operations.voter_list import identify
from polity_cli.core.transport.port import Node
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline


def observe(
    session: Session,
    voter_list: VoterList,
    state_dir: str,
    now_s: float,
    health: ObservedHealth = NO_FINDINGS,
) -> VoterFacts:
    """Return the facts according to Serf and this node's files.

    Every live node is assumed to respond, unless the agent's `health` shows that it has long failed to.
    """
    members = session.members()
    listed = {entry.node for entry in voter_list.voters}
    memory = VoterMemory(state_dir, session.namespace, session.node)
    absences = memory.absences(members, listed, now_s)
    own = own_voter.identity(session)
    facts = assumed_facts(voter_list.goal, members, {session.node: own.voter} if own else {})
    unable = {node: health.unable[node] for node in health.overdue & listed}
    may_change = listed.union(facts.candidates)
    facts = facts._replace(
        responding={node: voter for node, voter in facts.responding.items() if node not in unable},
        unable=unable,
        on_probation=health.on_probation(listed),
        absent=absences.at(now_s),
        returned=absences.returned(now_s),
        replaceable=memory.replaceable(members, listed),
        drained=seemingly_drained(session, may_change),
        may_trim=voter_list.epoch == 1 and is_automatic(voter_list.polity),
    )
    logs = {node: own_voter.history(session, mark_of(node), 1) for node in facts.drained & listed}
    return facts._replace(rebooting=frozenset(node for node in logs if _is_rolling_reboot(logs[node])))


def ask_about_unknown_voters(session: Session, state_dir: str) -> None:
    """Ask the other voters whether those that Serf does not know are replaceable, and remember the answer.

    Otherwise a dead voter would become permanent once all nodes that saw it alive have been replaced.
    """
    members = session.members()
    listed = {entry.node for entry in session.voter_list().voters}
    memory = VoterMemory(state_dir, session.namespace, session.node)
    if unknown := listed - {node.name for node in members} - memory.replaceable(members, listed):
        reports = read_reports(session, listed.intersection(alive_nodes(session)), roles=())
        reported = {*report.replaceable_voters for report in reports.values()}
        memory.replaceable(members, listed, reported & unknown)


def assumed_facts(voters: VoterSet, members: Collection[Node], known_ids: dict[str, bytes]) -> VoterFacts:
    """Return the facts that Serf's member list shows. A node's name stands in for an unknown voter ID."""
    ids = {entry.node: entry.voter for entry in voters.voters} | known_ids
    alive = [node for node in members if node.status == MemberStatus.ALIVE]
    return VoterFacts(
        voters,
        responding={node.name: ids.get(node.name, node.name.encode(errors="replace")) for node in alive},
        candidates=sorted(node.name for node in alive if node.votes or node.auto),
        absent={},
        leaving=frozenset(node.name for node in members if node.is_leaving),
        positions=positions_of(members),
    )


def verified_change(
    session: Session,
    facts: VoterFacts,
    voter_status: VoterListStatus,
    settings: ReconcileSettings,
    deadline: Deadline,
) -> VoterChange | None:
    """Return the change that is due, after checking each node that it affects. Raises PolityError.

    `facts` come from `observe`, and `voter_status` shows which voters really respond.
    """
    responding = voter_status.dependable
    unasked = {node: facts.responding[node] for node in voter_status.spares if node in facts.responding}
    facts = _with_reports(session, facts._replace(responding=unasked | responding), deadline)
    # A voter that has sent its report has a working link to this node, so it needs no second opinion.
    reported = set(facts.candidates) - facts.unreported
    if silent := facts.unable.keys() - responding.keys() - reported:
        facts = facts._replace(heard=heard_by_voters(session, voter_status.voter_list, silent))
    if facts.leaving:
        facts = facts._replace(drained=facts.drained.union(list_drained(session, deadline)))
    checked: set[str] = set()
    if awaits_trim(voter_status.voter_list, settings):
        # One query to all nodes is enough for those that were never drained, instead of one for each.
        roles = list_marks(session, deadline)
        removable = nodes_of(facts.voters) & facts.replaceable & responding.keys()
        checked = {node for node in removable if mark_of(node) not in roles}
    while change := next_change(facts, settings):
        added = {entry.node for entry in change.add} & facts.replaceable
        unchecked = (added | change.remove) - checked
        if not unchecked:
            break
        checked |= unchecked
        for node in sorted(unchecked):
            if is_drained(session, node, deadline):
                facts = _with_drain(session, facts, node, deadline)
            elif node in added and node not in responding:
                facts = _with_identity(session, facts, node, voter_status.voter_list, deadline)
            elif node not in facts.replaceable and _is_departure_in_doubt(session, node, facts.absent[node]):
                facts = facts._replace(absent={**facts.absent, node: Absence(MemberStatus.FAILED, 0.0)})
            elif settings.strike_failed_after_s is not None and _is_failed_only_in_serf(
                session, facts, node, deadline
            ):
                facts = facts._replace(
                    absent={name: each for name, each in facts.absent.items() if name != node}
                )
    return change


def _with_reports(session: Session, facts: VoterFacts, deadline: Deadline) -> VoterFacts:
    """Add what the agents report about themselves, which is more recent than their tags."""
    if not facts.replaceable:
        return facts
    staying = set(facts.candidates) - facts.leaving  # The others may be terminated at any moment.
    reports = read_reports(session, staying, roles=(), deadline=deadline)
    spares = facts.replaceable - nodes_of(facts.voters)
    unusable = {node for node, report in reports.items() if report.disk_fault or report.shutdown} & spares
    candidates = [node for node in facts.candidates if node not in unusable]
    return facts._replace(
        candidates=candidates,
        unreported=frozenset(candidates).difference(reports),
        leaving=facts.leaving | {node for node, report in reports.items() if report.is_leaving},
        on_probation=facts.on_probation.union(*(report.on_probation for report in reports.values())),
    )


def _with_drain(session: Session, facts: VoterFacts, node: str, deadline: Deadline) -> VoterFacts:
    """Add a drain that a quorum has confirmed. The local log may lack its reason."""
    facts = facts._replace(drained=facts.drained | {node})
    if node in nodes_of(facts.voters) & facts.replaceable:
        mark = mark_of(node)
        current = session.tenure_of(mark, deadline=deadline)
        log = session.tenures(mark, current=current, limit=1, fills_gaps=True, deadline=deadline)
        if _is_rolling_reboot(log):
            return facts._replace(rebooting=facts.rebooting | {node})
    return facts


def _is_rolling_reboot(drain_log: list[HistoryEntry]) -> bool:
    return bool(drain_log) and drain_log[0].reason == ROLLING_REBOOT


def _with_identity(
    session: Session, facts: VoterFacts, spare: str, voter_list: VoterList, deadline: Deadline
) -> VoterFacts:
    responding = {node: voter for node, voter in facts.responding.items() if node != spare}
    page = identify(session, spare, deadline)
    if page is not None and page.polity in (NO_POLITY, voter_list.polity):
        responding[spare] = page.voter
    return facts._replace(responding=responding)


def _is_failed_only_in_serf(session: Session, facts: VoterFacts, node: str, deadline: Deadline) -> bool:
    """Return whether a voter answers although Serf shows it as failed. A roll call does not wait for it."""
    if node not in facts.absent or facts.absent[node].status == MemberStatus.LEFT:
        return False
    page = identify(session, node, deadline)
    return page is not None and facts.voters.node_of(page.voter) == node


def _is_departure_in_doubt(session: Session, node: str, absence: Absence) -> bool:
    return absence.status == MemberStatus.LEFT and not is_departure_confirmed(session, node)


def is_departure_confirmed(session: Session, node: str) -> bool:
    """Return False if Serf has forgotten a node that left, unless a quorum confirms that it is still away."""
    return any(member.name == node for member in session.members()) or has_left(session, node)
