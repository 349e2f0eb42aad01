"""Lists the voters and their state, and changes the voter list.

A `VoterChange` (`consensus/voter_change.py`) specifies which voters to add or remove, and a `VoterSetPlan`
shows the effect. The change is decided by consensus (`consensus/reconfiguration.py`). If another node has a
change in progress, that is completed first, and the requested change is then applied to the result.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.lost_majority import MANUAL_RESCUE, rescue_advice
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import is_quorum_heard
from polity_cli.core.client.stale_nodes import describe_stale, in_other_clusters
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.quorum import QuorumPercentage, QuorumRule
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.core.consensus.rollback import rollback_advice
from polity_cli.core.consensus.voter_change import VoterChange, change_for
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.membership.change import blocked, change_in_doubt, error_of_change
from polity_cli.core.membership.placement import VoterPlacement, positions_of
from polity_cli.core.membership.policy import nodes_of, size_with_spares
from polity_cli.core.membership.quorum_health import quorum_health
from polity_cli.core.operations.reconfigure import reconfigure
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.voter_list import identify, newest_voter_list, rolled_back_voters
from polity_cli.core.wire.report import NodeReport
from polity_cli.errors import BadInput, Unfit
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word


class VoterStatus(NamedTuple):
    """The status of a node that is on the voter list, or that has the voter tag and replies.

    `voter` is the voter ID in hex. `status` is the node's status in Serf, or "unknown". `answers` is true if
    its voter answered just now. While the voter list changes, `joins` and `leaves` mark the voters that are
    added and removed. `set_back` is true if the ledger was rolled back; the voter's answers then do not
    count. `can_write` is None without a report from the node, and `disk_fault` says why it is False.
    """

    node: str
    voter: str
    status: str
    enrolled: bool
    answers: bool
    joins: bool = False
    leaves: bool = False
    set_back: bool = False
    can_write: bool | None = None
    disk_fault: str = ""

    @property
    def counts(self) -> bool:
        """Whether a quorum can rely on this voter now."""
        return self.enrolled and self.answers and not self.disk_fault


class VoterListStatus(NamedTuple):
    """The voter list and the state of each voter.

    `present` has the nodes that answered, with their voter ids. `spares` are the live replaceable nodes that
    are not on the list. They are normally not asked. `zones` has the zone of each node that has one.
    """

    voter_list: VoterList
    quorum: int
    population: int
    may_fail: int
    voters: tuple[VoterStatus, ...]
    present: tuple[tuple[str, bytes], ...] = ()
    spares: tuple[str, ...] = ()
    stale: tuple[str, ...] = ()
    """The nodes of another cluster that are ignored (`client/stale_nodes.py`)."""
    zones: Mapping[str, str] = frozendict()
    rescue_advice: str = MANUAL_RESCUE
    is_quorum_heard: bool = False
    """Whether too few voters answered, but the agents hear from enough others."""
    silent_spares: tuple[str, ...] = ()
    """The nodes that `check_spares` has removed from `spares`."""

    @property
    def quorum_margin(self) -> int:
        """How many more voters answer and can write than a quorum needs; negative if too few do."""
        answers = {row.node: bytes.fromhex(row.voter) for row in self.voters if row.enrolled and row.answers}
        return quorum_health(self.voter_list, answers, self.disk_faults).margin

    @property
    def disk_faults(self) -> dict[str, str]:
        return {row.node: row.disk_fault for row in self.voters if row.disk_fault}

    @property
    def dependable(self) -> dict[str, bytes]:
        """The voter ID of each node that answered, can write, and has not left Serf.

        After `serf leave`, an agent answers only for as long as its existing connections stay open.
        """
        excluded = {row.node for row in self.voters if row.disk_fault or row.status == MemberStatus.LEFT}
        return {node: voter for node, voter in self.present if node not in excluded}

    def with_reports(self, reports: Mapping[str, NodeReport]) -> VoterListStatus:
        faults = {node: report.disk_fault for node, report in reports.items()}
        rows = (
            row._replace(can_write=not faults[row.node], disk_fault=faults[row.node])
            if row.node in faults
            else row
            for row in self.voters
        )
        return self._replace(voters=tuple(rows))


class VoterSetPlan(NamedTuple):
    """The effect of a change: the current and the new voter set, and how many voters of each reply now."""

    voter_list: VoterList
    target: VoterSet
    additions: tuple[str, ...]
    removals: tuple[str, ...]
    answer_before: int
    answer_after: int

    @property
    def is_empty(self) -> bool:
        return not self.voter_list.is_joint and self.target == self.voter_list.current

    @property
    def lacks(self) -> int:
        """How many more voters must answer before the new voter set has a quorum."""
        return max(0, self.target.q - self.answer_after)


class Changed(NamedTuple):
    """The voter list after a change, and the roles that were carried over to it."""

    voter_list: VoterList
    carried: tuple[str, ...]


def read_voter_status(
    session: Session, *, deadline: Deadline, awaited: Collection[str] = ()
) -> VoterListStatus:
    """Like `answering_voters`, but also check whether each voter that replies can write to its disk."""
    voter_status = answering_voters(session, deadline=deadline, awaited=awaited)
    return voter_status.with_reports(
        read_reports(session, dict(voter_status.present), roles=(), deadline=deadline)
    )


def check_spares(session: Session, voter_status: VoterListStatus, deadline: Deadline) -> VoterListStatus:
    """Keep only the spares whose agents answer, because Serf keeps the tags of a dead agent."""
    if not (voter_status.spares and session.has_agent):
        return voter_status
    reports = read_reports(session, voter_status.spares, roles=(), fresh_s=None, deadline=deadline)
    unheard = set(voter_status.spares) - reports.keys()
    # An agent that has published no port has either stopped, or answers only through Serf.
    for node in sorted(unheard - session.agent_nodes()):
        if identify(session, node, deadline):
            unheard.remove(node)
    spares = tuple(node for node in voter_status.spares if node not in unheard)
    return voter_status._replace(spares=spares, silent_spares=tuple(sorted(unheard)))


def answering_voters(
    session: Session, *, deadline: Deadline, awaited: Collection[str] = ()
) -> VoterListStatus:
    """Return the newest voter list, with the status of each voter's node and whether the voter answers.

    Waits longer for the answers of the nodes `awaited`.
    """
    voter_list, pages = newest_voter_list(session, deadline, awaited)
    stale = in_other_clusters(voter_list.polity, {node: page.polity for node, page in pages.items()}).keys()
    pages = {node: page for node, page in pages.items() if node not in stale}
    set_back = rolled_back_voters(session)
    members = session.members()
    status = {node.name: node.status for node in members}
    listed = {e.node for e in voter_list.voters}
    non_voters = {node.name for node in members if node.auto or not node.votes} - listed
    spares = sorted({node.name for node in members if node.may_be_spare} - listed - stale)
    old, new = voter_list.current, voter_list.goal
    voters = [
        VoterStatus(
            e.node,
            e.voter.hex(),
            status.get(e.node, "unknown"),
            True,
            e.node in pages and pages[e.node].voter == e.voter,
            old.node_of(e.voter) is None,
            new.node_of(e.voter) is None,
            set_back.get(e.node) == e.voter,
        )
        for e in voter_list.voters
    ]
    voters += [
        VoterStatus(node, page.voter.hex(), status.get(node, "unknown"), False, True)
        for node, page in sorted(pages.items())
        if voter_list.node_of(page.voter) != node and node not in non_voters
    ]
    voters += [
        VoterStatus(node, voter.hex(), status.get(node, "unknown"), False, False, set_back=True)
        for node, voter in sorted(set_back.items())
        if voter_list.node_of(voter) != node and node not in non_voters
    ]
    present = tuple(sorted((node, page.voter) for node, page in pages.items()))
    may_fail = min(voter_set.may_fail for voter_set in voter_list.voter_sets)
    zones = {node.name: node.zone for node in members if node.zone}
    result = VoterListStatus(
        voter_list,
        old.q,
        len(voter_list.voters),
        may_fail,
        tuple(voters),
        present,
        tuple(spares),
        tuple(sorted(stale)),
        zones,
    )
    if result.quorum_margin < 0:
        answers = dict(present) | dict.fromkeys(stale, b"")
        return result._replace(
            is_quorum_heard=is_quorum_heard(session, voter_list, answers),
            rescue_advice=rescue_advice(session, voter_list),
        )
    return result


def plan(change: VoterChange, voter_status: VoterListStatus) -> VoterSetPlan:
    """Return the effect of a change. Raises BadInput if the quorum rule is unsafe for the result."""
    voter_list = voter_status.voter_list
    target = change.applied_to(voter_list.goal)
    present = {voter for node, voter in voter_status.present if voter_list.node_of(voter) in (None, node)}
    present |= {entry.voter for entry in change.add if entry.node in voter_status.spares}  # asked separately
    present -= {bytes.fromhex(row.voter) for row in voter_status.voters if row.disk_fault}
    current_voters = set(voter_list.current.voters)
    return VoterSetPlan(
        voter_list,
        target,
        tuple(sorted(e.node for e in set(target.voters) - current_voters)),
        tuple(sorted(e.node for e in current_voters - set(target.voters))),
        voter_list.current.count(present),
        target.count(present),
    )


def change_to_add(session: Session, nodes: Iterable[str], voter_status: VoterListStatus) -> VoterChange:
    """Return the change that adds these nodes. Raises BadInput or Unfit unless each replies as a voter."""
    present = dict(voter_status.present)
    members = {node.name: node for node in session.members()}
    add = []
    for name in (known_as(node, members) for node in nodes):
        if name not in members:
            raise BadInput(
                f"{name} is not a member of the Serf cluster",
                hint=f"the members are {', '.join(sorted(members))}",
            )
        if members[name].is_leaving:
            raise Unfit(
                f"{name} is leaving the cluster", hint="to undo that, run `polity leave --cancel` there"
            )
        if name in voter_status.stale:
            text, hint = describe_stale(name)
            raise Unfit(text, hint=hint)
        if name not in present and any(row.set_back and row.node == name for row in voter_status.voters):
            raise Unfit(f"the ledger of {name} was rolled back", hint=rollback_advice([name]))
        if name not in present:
            raise Unfit(
                f"{name} ({members[name].status}) does not answer as a voter",
                hint="run `polity agent --install --vote` there, or configure polity-hook in Serf (see "
                f"`polity serf-config`) with the tag {session.namespace}=voter; `polity doctor` on that node "
                "shows what is missing",
            )
        if fault := voter_status.disk_faults.get(name):
            raise Unfit(
                f"{name} cannot write to its disk, so it cannot vote: {fault}",
                hint="free space on the disk with polity's state directory, or repair it, and then try "
                f"again; `polity doctor` on {name} shows the path",
            )
        same = [node for node, voter in voter_status.present if voter == present[name] and node != name]
        elsewhere = voter_status.voter_list.node_of(present[name]) or next(iter(same), None)
        if elsewhere not in (None, name):
            raise Unfit(
                f"{name} answers with the voter id of {elsewhere}: its ledger is a copy",
                hint=f"on {name}, {REPLACE_LEDGER}; the node then gets its own voter id",
            )
        add.append(Enrolled(present[name], name))
    return VoterChange(add=tuple(add))


def change_to_remove(
    nodes: Collection[str], voter_status: VoterListStatus, members: Collection[str] = ()
) -> VoterChange:
    """Return the change that removes these nodes from the voter list.

    Raises BadInput for a name that is neither on the voter list nor among Serf's `members`. An interrupted
    command may have removed a member already.
    """
    listed = sorted(e.node for e in voter_status.voter_list.voters)
    names = frozenset(known_as(node, listed) for node in nodes)
    for name in names:
        if name not in listed and known_as(name, members) not in members:
            raise BadInput(f"{name} is not on the voter list", hint=f"the voters are {', '.join(listed)}")
    return VoterChange(remove=names)


def change_to_replace(session: Session, old: str, new: str, voter_status: VoterListStatus) -> VoterChange:
    """Return the change that replaces the voter `old` with `new`. `new` may be `old` with a new ledger."""
    old = known_as(old, [e.node for e in voter_status.voter_list.voters])
    members = [node.name for node in session.members()]
    new = known_as(new, members)
    if new != old and {old, new} <= {e.node for e in voter_status.voter_list.goal.voters}:
        raise BadInput(
            f"{new} is already a voter, so it cannot replace {old}",
            hint=f"to remove {old} only, use `polity voters remove {shell_word(old)}`",
        )
    change = change_to_add(session, [new], voter_status)
    may_be_repeated = any(e.node == new for e in voter_status.voter_list.goal.voters)
    removal = change_to_remove([old], voter_status, members if may_be_repeated else ())
    return change._replace(remove=removal.remove - {new})


def change_to_sync(
    session: Session,
    voter_status: VoterListStatus,
    *,
    gone: Collection[str],
    max_voters: int,
    deadline: Deadline,
) -> VoterChange:
    """Return the change that adds the tagged members that answer, and removes the nodes `gone`.

    Spares replace the removed nodes, and are otherwise added only as far as the agents would add them.
    """
    members = session.members()
    tagged = {node.name for node in members if node.is_live_voter and not node.is_leaving}
    tagged -= {*voter_status.disk_faults, *voter_status.spares}
    current_list = voter_status.voter_list
    answering = {
        node: voter
        for node, voter in voter_status.present
        if node in tagged and current_list.node_of(voter) in (None, node)
    }
    staying = nodes_of(current_list.goal).difference(gone) | answering.keys()
    size = max(max_voters, current_list.goal.n)
    placement = VoterPlacement(positions_of(members), size - current_list.goal.rule(size))
    unasked = set(voter_status.spares)
    added: dict[str, bytes] = {}
    while unasked and len(staying) + len(added) < size:
        spare = placement.best_spare(unasked, staying | added.keys())
        unasked.remove(spare)
        with suppress(Unfit):
            asked = read_voter_status(session, deadline=deadline, awaited=[spare])
            added[spare] = change_to_add(session, [spare], asked).add[0].voter
    if current_list.goal.n > 1 or size_with_spares(len(staying), len(added), size) > 1:
        answering |= added
    return change_for(current_list.goal, answering=answering, gone=frozenset(gone))


def carry_out(
    session: Session,
    change: VoterChange,
    voter_status: VoterListStatus,
    *,
    deadline: Deadline,
    retry: bool = False,
    may_block: bool = False,
) -> Changed:
    """Change the voter list, or complete a change in progress. A quorum always confirms the result.

    `voter_status` is a recent `voter_status`, which is read again if other nodes change the voter list
    meanwhile. Raises NoQuorum if the change cannot take effect, and OutcomeUnknown if it may, or if it is
    incomplete. Raises Unfit if too few of the new voters answer, unless the change `may_block`, and BadInput
    if the quorum rule does not fit the number of voters.
    """
    carried: tuple[str, ...] = ()
    in_doubt = has_waited = False
    while True:
        voter_list = voter_status.voter_list
        target = None
        if not voter_list.is_joint:
            planned = plan(change, voter_status)
            target = planned.target
            if planned.lacks and not may_block and not planned.is_empty:
                if not has_waited:
                    # Many voters on busy machines may need longer to answer.
                    has_waited = True
                    voter_status = _await_voters(session, [e.node for e in target.voters], deadline)
                    continue
                raise (change_in_doubt() if in_doubt else blocked(planned.answer_after, target.n, target.q))
        outcome = reconfigure(session, voter_list, target, deadline=deadline, retry=retry)
        carried = outcome.carried or carried
        # Once the next epoch has a record, no proposal of this epoch can take effect.
        in_doubt = outcome.may_take_effect or (in_doubt and outcome.voter_list.epoch == voter_list.epoch)
        if outcome.verdict in (ReconfigurationVerdict.CHANGED, ReconfigurationVerdict.NOTHING):
            if change.applied_to(outcome.voter_list.current) == outcome.voter_list.current:
                return Changed(outcome.voter_list, carried)
        elif outcome.verdict is not ReconfigurationVerdict.OVERTAKEN:
            raise error_of_change(outcome, in_doubt=in_doubt)
        voter_status = read_voter_status(session, deadline=deadline)
        in_doubt = in_doubt and voter_status.voter_list.epoch == voter_list.epoch


def _await_voters(session: Session, nodes: Collection[str], deadline: Deadline) -> VoterListStatus:
    """Query these nodes again, and retry while Serf reports a live quorum but no quorum replies."""
    voter_status = read_voter_status(session, deadline=deadline, awaited=nodes)
    alive = sum(
        row.enrolled and row.status == MemberStatus.ALIVE and not row.disk_fault
        for row in voter_status.voters
    )
    while (
        voter_status.quorum_margin < 0
        and alive >= voter_status.quorum
        and deadline.left_s()
        and not session.stop.is_set()
    ):
        again = read_voter_status(session, deadline=deadline, awaited=nodes)
        voter_status = max(
            again, voter_status, key=lambda each: each.quorum_margin
        )  # the deadline may have cut the last one short
    return voter_status


def rule_with(voter_set: VoterSet, percent: float | None, min_votes: int | None) -> QuorumRule:
    """Return a voter set's quorum rule, with a new percentage (50 to 100) or minimum if given.

    Raises BadInput.
    """
    share = voter_set.rule.millionths / 1_000_000 if percent is None else percent / 100
    return QuorumPercentage(share, voter_set.rule.min_votes if min_votes is None else min_votes)
