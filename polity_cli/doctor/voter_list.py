"""Checks the voter list: the quorum, this node's place on it, and copied or rolled-back ledgers."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from polity_cli.core.client.former_ledgers import renamed_host_error
from polity_cli.core.client.session import Session
from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.client.sightings import is_quorum_heard
from polity_cli.core.client.stale_nodes import describe_stale, in_other_clusters
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.messages import NO_POLITY, Page
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.auto_bootstrap import second_cluster_error
from polity_cli.core.membership.bootstrap import (
    blocked_bootstrap,
    bootstrap_error,
    expected_voters,
    future_voters,
    too_many_voters_error,
)
from polity_cli.core.membership.fault_tolerance import fault_tolerance_hint
from polity_cli.core.membership.quorum_health import QuorumHealth, quorum_health
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.census import MemberCensus
from polity_cli.core.operations.existing_cluster import find_existing_cluster
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.starting_agents import MIN_VOTERS
from polity_cli.core.operations.voter_list import ask_for_voter_list, cluster_conflict, roll_call
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.spares import spares_in
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding, rollback
from polity_cli.doctor.zones import check_zones
from polity_cli.errors import NoQuorum, PolityError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.manual import manual_page
from polity_cli.system.shell import shell_word

# The answer of each node's voter, by the node's name.
type Present = dict[str, Page]

_TIMEOUT_S = 5
"""How long to wait for the voters.

This is enough for busy hooks. It is also how long the user has to wait if no voter answers.
"""
_MANY_VOTERS = 9
"""Lists of up to this size are a deliberate choice, and still fast."""
_SERF_JOIN_ADVICE = (
    "run `serf join ADDRESS` with the address of another node. If that fails, check that the encryption "
    "keys match and port 7946 (TCP and UDP) is open. To rejoin after each start, set `retry_join` in Serf's "
    "configuration"
)


def check_voter_list(
    session: Session, votes: bool, others: Collection[str], max_voters: int
) -> Iterator[Finding]:
    """Check the voter list and, if this node `votes`, its own entry on that list.

    `others` names the other nodes that have a ledger on this machine.
    """
    try:
        voter_list = ask_for_voter_list(session, Deadline(_TIMEOUT_S))
    except PolityError as error:
        yield _explain_unreadable_list(session, error)
        return
    members = session.members()
    if voter_list is None:
        yield _explain_missing_list(session, members)
        return
    yield from _check_change_in_progress(voter_list)

    node, status = session.node, _status_by_node(members)
    all_answers = roll_call(session, Deadline(_TIMEOUT_S))
    conflict = cluster_conflict(session, voter_list, all_answers)
    stale = _stale_nodes(voter_list, all_answers) if conflict is None else []
    answers = {name: page for name, page in all_answers.items() if name not in stale}
    rolled_back = session.rolled_back
    faults = _disk_faults(session, answers)
    health = quorum_health(voter_list, _voter_ids(answers), faults)

    yield from (Finding("polities", WARN, *describe_stale(name)) for name in stale)
    yield from _check_disks(node, faults)
    yield _check_quorum(health, status, faults)
    yield from check_zones(health, members)
    yield from _check_serf_knows_voters(voter_list, node, answers, status)
    if _answers_as_quorum(voter_list, answers):
        yield from _check_changed_nodes(voter_list, node, answers, status)
    if rolled_back:
        yield rollback("set back", rolled_back)
    yield from _check_copies(voter_list, node, answers)
    if conflict is not None:
        yield Finding("polities", FAIL, str(conflict), conflict.hint)
    elif node in answers and (votes or any(e.node == node for e in voter_list.voters)):
        yield _check_voter_list_version(voter_list, node, answers)
    yield from _check_voter_count(voter_list, members, max_voters)
    yield from _check_own_vote(session, voter_list, members, answers, votes, others)
    yield from _check_silent_voters(voter_list, members, {*all_answers, *rolled_back})


def _status_by_node(members: Sequence[Node]) -> dict[str, str]:
    return {member.name: member.status for member in members}


def _is_alone(node: str, status: Mapping[str, str]) -> bool:
    """Return whether Serf shows no other node alive."""
    return not any(name != node and status[name] == MemberStatus.ALIVE for name in status)


def _stale_nodes(voter_list: VoterList, answers: Present) -> list[str]:
    """Return the nodes that answer for another cluster. They are stale unless the clusters conflict."""
    return sorted(in_other_clusters(voter_list.polity, {name: page.polity for name, page in answers.items()}))


def _disk_faults(session: Session, answers: Present) -> dict[str, str]:
    """Return why a node cannot write, for this node and those that answered."""
    reports = read_reports(session, {*answers, session.node}, roles=())
    return {name: report.disk_fault for name, report in reports.items() if report.disk_fault}


def _explain_unreadable_list(session: Session, error: PolityError) -> Finding:
    """Return the finding that the voter list could not be read."""
    alive = [m.name for m in session.members() if m.is_live_voter]
    advice = error.hint
    if alive and isinstance(error, NoQuorum) and error.is_unanswered:
        advice = (
            f"Serf shows these voters alive: {', '.join(sorted(alive))}. They may be overloaded. Run "
            "`polity doctor` on each of them, and look at the `voter` line"
        )
    return Finding("electorate", FAIL, str(error), advice)


def _explain_missing_list(session: Session, members: Sequence[Node]) -> Finding:
    """Return the finding that there is no voter list yet. It is a failure if a bootstrap cannot succeed."""
    status = _status_by_node(members)
    if renamed := renamed_host_error(session):
        return Finding("electorate", FAIL, str(renamed), renamed.hint)
    if existing := find_existing_cluster(session, Deadline(_TIMEOUT_S)):
        refusal = second_cluster_error(existing, session)
        return Finding("electorate", FAIL, str(refusal), refusal.hint)
    if too_many := too_many_voters_error(members, session.namespace):
        return Finding("electorate", FAIL, str(too_many), too_many.hint)
    if blocked := blocked_bootstrap(session):
        failure = bootstrap_error(blocked, status, session.namespace)
        return Finding("electorate", FAIL, str(failure), failure.hint)
    if len(future_voters(members)) >= max(expected_voters(members), MIN_VOTERS):
        census = MemberCensus(session)
        census.take(Deadline(_TIMEOUT_S))
        minority = census.minority_error(session.members())
        if minority and own_voter.voter_list(session) is None:
            return Finding("electorate", FAIL, str(minority), minority.hint)
    advice = "to bootstrap it, run `polity found`"
    if any(member.expects for member in members):
        advice = missing_voters_hint(members)
    elif _is_alone(session.node, status):
        advice = (
            "to use polity on this machine alone, run `polity found --expect 1`. If this node belongs "
            f"to a cluster, join it instead: {_SERF_JOIN_ADVICE}"
        )
    return Finding("electorate", WARN, "the cluster is not bootstrapped yet", advice)


def _check_change_in_progress(voter_list: VoterList) -> Iterator[Finding]:
    """Warn about a change of the voter list that has not finished."""
    if voter_list.is_joint:
        text = (
            f"the voter list (version {voter_list.epoch}) is changing, so decisions need a quorum of both "
            "the old and the new voters"
        )
        yield Finding(
            "electorate", WARN, text, "to complete the change, run `polity voters sync` on any node"
        )


def _check_disks(node: str, faults: Mapping[str, str]) -> Iterator[Finding]:
    """Report the nodes that cannot write. Only this node's own disk is a failure."""
    for name, fault in faults.items():
        advice = (
            f"free space on the disk with polity's state directory, or repair it; `polity doctor` on {name} "
            "shows the path. Never delete the ledger, which stores the node's votes"
        )
        yield Finding("writes", FAIL if name == node else WARN, f"{name} cannot write: {fault}", advice)


def _check_serf_knows_voters(
    voter_list: VoterList, node: str, answers: Present, status: Mapping[str, str]
) -> Iterator[Finding]:
    """Check that this node's Serf agent sees another node, and has forgotten no voter."""
    forgotten = sorted({e.node for e in voter_list.voters} - status.keys() - answers.keys())
    if _is_alone(node, status) and len(voter_list.voters) > 1:
        yield Finding("alone", FAIL, f"the Serf agent of {node} sees no other node alive", _SERF_JOIN_ADVICE)
    elif forgotten:
        text = f"still on the voter list, but no longer known to Serf: {', '.join(forgotten)}"
        advice = f"if the node is permanently gone, run `polity voters remove {shell_word(forgotten[0])}`"
        yield Finding("forgotten voters", WARN, text, advice)


def _check_own_vote(
    session: Session,
    voter_list: VoterList,
    members: Sequence[Node],
    answers: Present,
    votes: bool,
    others: Collection[str],
) -> Iterator[Finding]:
    """Report whether this node is leaving, a spare or a listed voter."""
    node, status = session.node, _status_by_node(members)
    if any(member.name == node and member.is_leaving for member in members):
        text = f"`polity leave` was run on {node}, so it wins no elections"
        yield Finding("enrolment", WARN, text, "to undo that, run `polity leave --cancel`")
    elif node in spares_in(members, voter_list):
        yield Finding("enrolment", OK, f"{node} is a spare, and gets a vote when one is needed")
    elif votes and node in answers and answers[node].polity in (NO_POLITY, voter_list.polity):
        ids = _voter_ids(answers)
        has_quorum = _answers_as_quorum(voter_list, answers) or is_quorum_heard(session, voter_list, ids)
        absent = [e.node for e in voter_list.voters if e.node in others and e.node not in answers]
        former = sorted(name for name in absent if status.get(name) != MemberStatus.ALIVE)
        yield from _check_is_listed(voter_list, node, ids[node], has_quorum, former)


def _check_silent_voters(
    voter_list: VoterList, members: Sequence[Node], responding: set[str]
) -> Iterator[Finding]:
    """Warn about live nodes that have the voter tag and do not respond, unless they are spares."""
    tagged = {m.name for m in members if m.is_live_voter} - spares_in(members, voter_list)
    if silent := sorted(tagged - responding):
        text = f"{', '.join(silent)}: set up as a voter and alive in Serf, but polity does not answer there"
        yield Finding("silent voters", WARN, text, "run `polity doctor` there")


def _check_voter_count(voter_list: VoterList, members: Sequence[Node], max_voters: int) -> Iterator[Finding]:
    """Show how to trim a very long list, which polity does not do by itself."""
    listed = {entry.node for entry in voter_list.voters}
    if len(listed) <= max(max_voters, _MANY_VOTERS):
        return
    text = f"there are {len(listed)} voters, which makes elections slow; {max_voters} are enough"
    replaceable = sorted(member.name for member in members if member.auto and member.name in listed)
    alive = {member.name for member in members if member.status == MemberStatus.ALIVE}
    surplus = sorted(replaceable, key=lambda name: name not in alive)[max_voters - len(listed) :]
    advice = f'to remove some, see "Changing the voters" in {manual_page("operations/nodes.md")}'
    if surplus:
        advice = f"to turn voters into spares, run `polity voters remove {shell_word(*surplus)}`"
    yield Finding("voter count", WARN, text, advice)


def _voter_ids(answers: Present) -> dict[str, bytes]:
    return {name: page.voter for name, page in answers.items()}


def _answers_as_quorum(voter_list: VoterList, answers: Present) -> bool:
    """Return whether this node reaches a quorum, even if that cannot write."""
    return quorum_health(voter_list, _voter_ids(answers)).margin >= 0


def _check_quorum(health: QuorumHealth, status: Mapping[str, str], faults: Collection[str]) -> Finding:
    """Report on the voter set that is closest to losing its quorum."""
    voter_set, working = health.weakest
    answering, quorum_margin = len(working), health.margin
    voters = "voters"
    if len(health.sets) > 1:
        voters = "old voters" if health.weakest == health.sets[0] else "new voters"
    absent = sorted(e.node for e in voter_set.voters if e.node not in working)
    unwritable = [name for name in absent if name in faults]
    causes = ", ".join(
        f"{name} ({'cannot write' if name in faults else status.get(name, 'unknown to Serf')})"
        for name in absent
    )
    verb = "can vote" if unwritable else "answer"
    text = f"{answering} of {voter_set.n} {voters} {verb}, the quorum is {voter_set.q}"
    if absent:
        text += f", unable to vote: {causes}" if unwritable else f", no answer from {causes}"
    if quorum_margin > 0:
        return Finding("quorum", OK, f"{text}: {quorum_margin} may still fail")
    steps = [f"free disk space or repair the disk on {', '.join(unwritable)}"] if unwritable else []
    has_silent = answering + len(unwritable) < voter_set.n
    if has_silent:
        steps.append("bring the unreachable voters back")
    advice = ", and ".join(steps)
    if quorum_margin < 0:
        return Finding(
            "quorum",
            FAIL,
            text,
            f"elections and failover are impossible without a quorum: {advice}; see `polity voters`",
        )
    if has_silent:
        advice += "; if a node is permanently gone, run `polity voters remove NODE`"
    if answering == voter_set.n:
        advice = fault_tolerance_hint(voter_set)
    return Finding("quorum", WARN, f"{text}: none of them may fail", advice)


def _check_changed_nodes(
    voter_list: VoterList, node: str, answers: Present, status: Mapping[str, str]
) -> Iterator[Finding]:
    """Warn about other listed nodes that were retired, renamed or given a new disk."""
    others = sorted({e.node for e in voter_list.voters} - {node})
    left = [name for name in others if status.get(name) == MemberStatus.LEFT and name not in answers]
    if left:
        advice = "start Serf there again; if the node was retired or renamed, run `polity voters sync` here"
        yield Finding(
            "left voters", WARN, f"{', '.join(left)}: left Serf, but still on the voter list", advice
        )
    replaced = [
        name for name in others if name in answers and voter_list.node_of(answers[name].voter) is None
    ]
    if replaced:
        text = (
            f"{', '.join(replaced)}: the node's ledger (its record of votes) was replaced, so its votes do "
            "not count"
        )
        advice = "if the old ledger is lost, for example after a disk replacement, run `polity voters sync`"
        yield Finding("new ledgers", WARN, text, advice)


def _check_is_listed(
    voter_list: VoterList, node: str, voter: bytes, has_quorum: bool, former: Sequence[str]
) -> Iterator[Finding]:
    """Check that this node's voter is on the voter list.

    A voter that is listed under another node is reported by `_check_copies`. `former` holds the listed nodes
    that are gone and whose ledgers are here. They may be this node's old names.
    """
    voter_node = voter_list.node_of(voter)
    if voter_node == node:
        yield Finding("enrolment", OK, f"{node} is one of the {voter_list.current.n} voters")
        if former:
            text = (
                f"{former[0]} is still on the voter list, but its ledger is on this node, which may have "
                "been renamed"
            )
            yield Finding(
                "former name", WARN, text, f"if so, run `polity voters remove {shell_word(former[0])}`"
            )
    if voter_node is not None:
        return
    advice = f"run `polity voters add {shell_word(node)}`, or wait for `polity agent` to add it automatically"
    if node in {e.node for e in voter_list.voters}:
        remedy = f"run `polity voters add {shell_word(node)}`"
        if not has_quorum and former:
            remedy = f"check whether this node was renamed, because it has the ledger of {former[0]}"
        elif not has_quorum:
            remedy = "and too few voters are left for a quorum, see `polity voters rescue --help`"
        advice = (
            "this node became a voter with a different ledger. If that ledger was moved, move it back "
            f"(never restore an old copy); if it is lost, {remedy}"
        )
    elif former:
        advice = f"this node has the ledger of {former[0]}. If the node was renamed, restore its old name"
        if has_quorum:
            advice += f", or run `polity voters replace {shell_word(former[0], node)}`"
    text = f"{node} is not on the voter list with its current ledger, so its votes do not count"
    yield Finding("enrolment", FAIL, text, advice)


def _check_copies(voter_list: VoterList, node: str, answers: Present) -> Iterator[Finding]:
    """Report nodes that answer with the voter id of another node, because a ledger was copied."""
    nodes_of: dict[bytes, set[str]] = {e.voter: {e.node} for e in voter_list.voters}
    for name, page in answers.items():
        nodes_of.setdefault(page.voter, set()).add(name)
    for voter, names in sorted(nodes_of.items()):
        if len(names) == 1:
            continue
        voter_node = voter_list.node_of(voter)
        copies = sorted(names - {voter_node or ""})
        text = f"{', '.join(copies)} answers with the voter id of {voter_node}: its ledger is a copy"
        if voter_node is None:
            text = (
                f"{', '.join(copies)} answer with the same voter id, {voter.hex()}: their ledger was copied"
            )
        yield Finding(
            "copies",
            # The copy's votes do not count, so only the node with the copy loses its vote.
            FAIL if node in copies else WARN,
            text,
            f"votes from a copied ledger do not count. On the node with the copy, {REPLACE_LEDGER}. "
            "If the node is not added automatically, run `polity voters add NODE`",
        )


def _check_voter_list_version(voter_list: VoterList, node: str, answers: Present) -> Finding:
    """Check that this node's voter has the same voter list as the other listed voters."""
    listed = {e.node for e in voter_list.voters}.intersection(answers)
    mine = answers[node]
    newest = max(answers[name].epoch for name in listed | {node})
    digests = {answers[name].digest for name in listed if answers[name].epoch == newest}
    if mine.epoch < newest or not mine.polity:
        text = f"{node} has voter list version {mine.epoch}, but other nodes have version {newest}"
        return Finding(
            "record", WARN, text, "no action is needed: the next operation on this node updates the list"
        )
    if len(digests | {mine.digest}) > 1:
        text = f"the voters have different copies of voter list version {newest}"
        advice = (
            "a ledger (a node's record of votes) was modified or copied; compare the output of "
            "`polity voters` on each node"
        )
        return Finding("record", FAIL, text, advice)
    return Finding("record", OK, f"{node} has voter list version {newest}, like the other nodes")
