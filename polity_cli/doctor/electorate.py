"""Checks of the electorate: quorum, enrolment, and copied and rolled back ledgers."""

from collections.abc import Iterator, Mapping, Sequence

from polity_cli.client.broadcast import two_polities
from polity_cli.client.electorate import ask_for_electorate, roll_call
from polity_cli.client.queries import NOBODY_ANSWERED
from polity_cli.client.reports import read_reports
from polity_cli.client.session import Session
from polity_cli.client.setup_hints import JOIN_HINT
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import NO_POLITY, Page
from polity_cli.consensus.shell import shell_word
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding, rollback
from polity_cli.errors import PolityError
from polity_cli.membership.fault_tolerance import way_to_spare
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

# The answer of each node's voter, by the node's name.
Present = dict[str, Page]

_TIMEOUT_S = 5
"""Enough for busy hooks, and a person waits this long if no voter answers."""
_JOIN = (
    "`serf join ADDRESS` with the address of another node. If it fails, Serf's keys differ, or port 7946, "
    "TCP and UDP, is closed. `retry_join` in Serf's configuration joins after each start"
)


def check_electorate(session: Session, votes: bool, others: Mapping[str, bytes]) -> Iterator[Finding]:
    """Findings about the electorate, and about the place of this node in it if that node `votes`.

    `others` maps node names to voter ids, for the ledgers in the state directory that belong to other nodes.
    """
    node = session.node
    try:
        electorate = ask_for_electorate(session, Deadline(_TIMEOUT_S))
    except PolityError as error:
        alive = [m.name for m in session.members() if m.is_live_voter]
        advice = error.hint
        if alive and str(error) == NOBODY_ANSWERED:
            advice = (
                f"Serf shows {', '.join(sorted(alive))} alive and with the voters' tag. They may be busy: "
                "run `polity doctor` on each of them, and see its check `voter`"
            )
        yield Finding("electorate", FAIL, str(error), advice)
        return
    members = session.members()
    status = {member.name: member.status for member in members}
    is_alone = not any(name != node and word == MemberStatus.ALIVE for name, word in status.items())
    if electorate is None:
        advice = "found one with `polity found`"
        if any(member.expects for member in members):
            advice = JOIN_HINT
        elif is_alone:
            advice = (
                "to use polity on this machine alone, run `polity found --expect 1`. But if this node "
                f"belongs to a cluster, it must join that first: {_JOIN}"
            )
        yield Finding("electorate", WARN, "no polity is founded here", advice)
        return
    if electorate.is_joint:
        text = f"electorate {electorate.epoch} is changing: decisions need a quorum of the old and new voters"
        yield Finding("electorate", WARN, text, "`polity voters sync` on any node completes the change")
    tagged = {m.name for m in members if m.is_live_voter}
    present = roll_call(session, Deadline(_TIMEOUT_S))
    has_quorum = _spare(electorate, present) >= 0
    rolled_back = session.rolled_back
    reports = read_reports(session, {*present, node}, roles=())
    faults = {name: report.disk_fault for name, report in reports.items() if report.disk_fault}
    for name, fault in faults.items():
        advice = "free space on that disk or repair it, and never delete the ledger"
        yield Finding("writes", FAIL if name == node else WARN, f"{name} cannot write: {fault}", advice)
    writers = {name: page for name, page in present.items() if name not in faults}
    yield _check_quorum(electorate, writers, status | dict.fromkeys(faults, "cannot write"))
    forgotten = sorted({e.node for e in electorate.voters} - status.keys() - present.keys())
    if is_alone and len(electorate.voters) > 1:
        yield Finding("alone", FAIL, f"the Serf agent of {node} sees no other node alive", _JOIN)
    elif forgotten:
        text = f"Serf does not know {', '.join(forgotten)} any more, but the electorate does"
        advice = f"if the node is gone for good, `polity voters remove {shell_word(forgotten[0])}`"
        yield Finding("forgotten voters", WARN, text, advice)
    if has_quorum:
        yield from _check_changed_nodes(electorate, node, present, status)
    if rolled_back:
        yield rollback("set back", rolled_back)
    yield from _check_copies(electorate, node, present)
    polities = {name: page.polity for name, page in present.items()}
    if set(polities.values()) - {NO_POLITY, electorate.polity}:
        conflict = two_polities(electorate.polity, polities)
        yield Finding("polities", FAIL, str(conflict), conflict.hint)
    elif node in present and (votes or any(e.node == node for e in electorate.voters)):
        yield _check_record(electorate, node, present)
    former = [name for name, voter in others.items() if electorate.node_of(voter) == name]
    former = sorted(name for name in former if name not in present and status.get(name) != MemberStatus.ALIVE)
    if votes and node in present:
        yield from _check_enrolment(electorate, node, present[node].voter, has_quorum, former)
    silent = sorted(tagged - {*present, *rolled_back})
    if silent:
        text = f"{', '.join(silent)}: the node has the voters' tag, but no voter answers"
        yield Finding("silent voters", WARN, text, "run `polity doctor` there")


def _answering(electorate: Electorate, present: Present) -> int:
    """How many voters of the current roll answered. An answer counts only from the voter's enrolled node."""
    voters = electorate.current.voters
    return sum(e.node in present and present[e.node].voter == e.voter for e in voters)


def _spare(electorate: Electorate, present: Present) -> int:
    return _answering(electorate, present) - electorate.current.q


def _check_quorum(electorate: Electorate, present: Present, status: Mapping[str, str]) -> Finding:
    roll, answering, spare = electorate.current, _answering(electorate, present), _spare(electorate, present)
    text = f"{answering} of {roll.n} voters answer, the quorum is {roll.q}"
    silent = ", ".join(
        f"{e.node} ({status.get(e.node, 'unknown to Serf')})"
        for e in sorted(roll.voters, key=lambda e: e.node)
        if e.node not in present or present[e.node].voter != e.voter
    )
    if "cannot write" in status.values():
        text = (
            f"{answering} of {roll.n} voters count, the quorum is {roll.q}, not counted: {silent or 'none'}"
        )
    elif silent:
        text += f", silent: {silent}"
    if spare > 0:
        return Finding("quorum", OK, f"{text}: {spare} may still fail")
    unwritable = sorted(e.node for e in roll.voters if status.get(e.node) == "cannot write")
    steps = [f"free disk space or repair the disk on {', '.join(unwritable)}"] if unwritable else []
    has_silent = answering + len(unwritable) < roll.n
    if has_silent:
        steps.append("bring the silent voters back")
    advice = ", and ".join(steps)
    if spare < 0:
        return Finding("quorum", FAIL, text, f"nothing can be decided: {advice}; see `polity voters`")
    if has_silent:
        advice += "; `polity voters remove NODE` is for a node that is gone for good"
    if answering == roll.n:
        advice = way_to_spare(roll)
    return Finding("quorum", WARN, f"{text}: none of them may fail", advice)


def _check_changed_nodes(
    electorate: Electorate, node: str, present: Present, status: Mapping[str, str]
) -> Iterator[Finding]:
    """Other nodes that were retired or renamed, or got another disk, and are still enrolled as before."""
    others = sorted({e.node for e in electorate.voters} - {node})
    left = [name for name in others if status.get(name) == MemberStatus.LEFT and name not in present]
    if left:
        advice = "start serf there again; if the node is retired or renamed, run `polity voters sync` here"
        yield Finding("left voters", WARN, f"{', '.join(left)}: left Serf, but still enrolled", advice)
    replaced = [
        name for name in others if name in present and electorate.node_of(present[name].voter) is None
    ]
    if replaced:
        text = f"{', '.join(replaced)}: the node answers with another ledger than the enrolled one"
        advice = "if the old ledger is lost, as with another disk, `polity voters sync` enrols the new one"
        yield Finding("new ledgers", WARN, text, advice)


def _check_enrolment(
    electorate: Electorate, node: str, voter: bytes, has_quorum: bool, former: Sequence[str]
) -> Iterator[Finding]:
    """Whether this node's voter is enrolled. `_check_copies` reports a voter enrolled with another node.

    `former` are enrolled nodes that are gone and whose ledgers are here. They may be this node's old names.
    """
    home = electorate.node_of(voter)
    if home == node:
        yield Finding("enrolment", OK, f"{node} is one of the {electorate.current.n} voters")
        if former:
            text = (
                f"{former[0]} is still a voter, but its ledger is on this node: it seems to be a former name"
            )
            yield Finding(
                "former name", WARN, text, f"if it is, `polity voters remove {shell_word(former[0])}`"
            )
    if home is not None:
        return
    advice = f"`polity voters add {shell_word(node)}` enrols it; agents do so automatically"
    if node in {e.node for e in electorate.voters}:
        remedy = f"`polity voters add {shell_word(node)}` enrols the node again"
        if not has_quorum:
            remedy = "and so many are lost that there is no quorum, see `polity voters rescue --help`"
        advice = (
            "the node is enrolled with another ledger. If that ledger was moved, move it back (never restore "
            f"an old copy); if it is lost, {remedy}"
        )
    elif former:
        advice = f"the ledger of {former[0]} is here. If this node had that name before, name it so again"
        if has_quorum:
            advice += f", or run `polity voters replace {shell_word(former[0], node)}`"
    text = f"the voter of {node} is not enrolled, so its votes do not count"
    yield Finding("enrolment", FAIL, text, advice)


def _check_copies(electorate: Electorate, node: str, present: Present) -> Iterator[Finding]:
    """Nodes that answer with the voter id of another node, because a ledger was copied."""
    nodes_of: dict[bytes, set[str]] = {e.voter: {e.node} for e in electorate.voters}
    for name, page in present.items():
        nodes_of.setdefault(page.voter, set()).add(name)
    for voter, names in sorted(nodes_of.items()):
        if len(names) == 1:
            continue
        home = electorate.node_of(voter)
        copies = sorted(names - {home or ""})
        text = f"{', '.join(copies)} answers with the voter id of {home}: its ledger is a copy"
        if home is None:
            text = f"{', '.join(copies)} answer with one voter id, {voter.hex()}: their ledger was copied"
        yield Finding(
            "copies",
            # The copy's votes do not count, so only the node with the copy loses its vote.
            FAIL if node in copies else WARN,
            text,
            "votes of a copy do not count. Stop the voter there, move its ledger away and start it again: "
            "the node comes back as a voter of its own. `polity voters add NODE` enrols it; agents do so "
            "automatically",
        )


def _check_record(electorate: Electorate, node: str, present: Present) -> Finding:
    """Whether this node's voter has the same record of the electorate as the other enrolled voters."""
    enrolled = {e.node for e in electorate.voters}.intersection(present)
    mine = present[node]
    newest = max(present[name].epoch for name in enrolled | {node})
    records = {present[name].digest for name in enrolled if present[name].epoch == newest}
    if mine.epoch < newest or not mine.polity:
        text = f"{node} knows electorate {mine.epoch}, other nodes know {newest}"
        return Finding("record", WARN, text, "the next operation on this node brings the newer record")
    if len(records | {mine.digest}) > 1:
        text = f"voters have different records of electorate {newest}"
        advice = "a ledger was modified or copied; compare the output of `polity voters` on each node"
        return Finding("record", FAIL, text, advice)
    return Finding("record", OK, f"{node} knows electorate {newest}, as the other nodes do")
