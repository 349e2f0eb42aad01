"""Bootstraps a cluster, by having the nodes with the voter tag agree on the first voter list."""

from collections.abc import Callable, Iterable, Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.config.settings import namespace_option
from polity_cli.core.consensus.bootstrap import BootstrapOutcome, BootstrapVerdict
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.quorum import QuorumRule, SimpleMajority
from polity_cli.core.consensus.voter_list import MAX_VOTERS, VoterList
from polity_cli.core.operations.bootstrap import bootstrap_with, known_record, record_of_others
from polity_cli.core.operations.census import MemberCensus
from polity_cli.core.operations.starting_agents import MIN_VOTERS, agents_so_far
from polity_cli.core.operations.unfinished_bootstrap import predict_failure
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import GOSSIP_TICK_S, Node
from polity_cli.errors import (
    BadInput,
    FoundingRefused,
    OutcomeUnknown,
    PolityError,
)
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.waits import waiting_for

DEFAULT_MIN_VOTES = 2
"""A cluster that shrinks to three voters can still lose one, and a single voter never decides alone."""
_AGENT_START_S = 8.0
"""How long to wait for enough nodes to get the voter tag.

It is enough for a `polity agent --vote &` on the previous line of a script to set its tag, which it delays by
a few seconds if Serf has just started.
"""
TAG_SPREAD_S = 5 * GOSSIP_TICK_S + MEMBERS_CACHE_S
"""Enough for gossip to bring a new tag to every node, and for a session to see it there."""


def bootstrap_cluster(
    session: Session,
    *,
    expect: int | None = None,
    rule: QuorumRule | None = None,
    deadline: Deadline,
    automatic: bool = False,
    existing: Callable[[], VoterList | None] = lambda: None,
) -> tuple[VoterList, bool]:
    """Bootstrap the cluster with all nodes that have the voter tag.

    Returns the voter list, and whether this call created it. There must be at least `expect` voters; the
    default is the minimum of the rule, but at least 3. Without a `rule`, the plan of `polity init` applies,
    or else a plain majority. Raises FoundingRefused, which lists the nodes that do not reply or that
    conflict, and OutcomeUnknown if the bootstrap may still complete later.

    An `automatic` bootstrap is one that no operator has asked for. It needs most of Serf's members
    (`operations/census.py`).

    An interrupted bootstrap is finished with its own voters and rule, whatever the arguments say.

    `existing` is called just before the bootstrap. If it returns a voter list, that is the result.
    """
    known = known_record(session)
    if known is not None:
        return known, False
    members = _await_voters(session, expect, rule, deadline.within(_AGENT_START_S))
    while _could_bootstrap_twice(members) and deadline.left_s() > 2 * TAG_SPREAD_S:
        earlier = set(future_voters(members))
        with waiting_for("the other nodes' agents"):
            session.stop.wait(TAG_SPREAD_S)
        members = _await_voters(session, expect, rule, deadline.within(_AGENT_START_S))
        if set(future_voters(members)) == earlier:
            break
    if (known := existing()) is not None:
        return known, False
    census = MemberCensus(session)
    if automatic:
        census.take(deadline.within(deadline.left_s() / 2))
    # Another node may have bootstrapped the cluster meanwhile, and more tags may have arrived.
    if (known := known_record(session)) is not None:
        return known, False
    members = _await_voters(session, expect, rule, deadline.within(_AGENT_START_S))
    candidates = future_voters(members)
    planned = expected_voters(members)
    if rule is None and planned:
        rule = rule_for(min(planned, len(candidates)))
    rule = rule or rule_for(len(candidates))
    if refusal := too_many_voters_error(members, session.namespace):
        raise refusal
    if automatic and (minority := census.minority_error(members)):
        raise minority
    # Every candidate takes part, because two bootstraps exclude each other only if their voters overlap.
    names = [node.name for node in candidates]
    automatic = automatic and not has_plan(members) and any(node.auto for node in candidates)
    outcome = bootstrap_with(session, names, rule, deadline=deadline, automatic=automatic)
    if outcome.verdict is BootstrapVerdict.BOOTSTRAPPED:
        assert outcome.record is not None
        return outcome.record, True
    if outcome.verdict is not BootstrapVerdict.ALREADY:
        raise bootstrap_error(outcome, {node.name: node.status for node in candidates}, session.namespace)
    return record_of_others(session, deadline), False


def too_many_voters_error(members: Iterable[Node], namespace: str) -> BadInput | None:
    """Return the error for a bootstrap whose voters would not fit on a voter list, or None if they fit."""
    candidates = future_voters(members)
    most = MAX_VOTERS
    if len(candidates) <= most:
        return None
    option = namespace_option(namespace)
    # An agent restores a deleted tag. And if the cluster forms early, a leave hands the node's vote over.
    hint = (
        f"run `polity leave{option}` on all but three nodes, then `polity found --expect 3{option}` on one "
        f"of those three, and then `polity leave --cancel{option}` on the others"
    )
    if sum(not node.auto for node in candidates) > most:
        hint = (
            f"on all but five nodes, remove the tag {namespace}=voter from Serf's configuration and restart "
            f"Serf; they can still hold roles. Then run `polity found --expect 3{option}`"
        )
    if failed := [node.name for node in candidates if node.status == MemberStatus.FAILED]:
        hint += (
            f". First remove any node that is permanently down, such as {failed[0]}, with "
            "`serf force-leave -prune NODE`"
        )
    return BadInput(
        f"{len(candidates)} nodes have the voter tag, but a new cluster can start with at most {most}",
        hint=hint,
    )


def blocked_bootstrap(session: Session) -> BootstrapOutcome | None:
    """Return how the next attempt would fail, if a bootstrap has begun and is known to be blocked."""
    return predict_failure(session, tuple(sorted(node.name for node in future_voters(session.members()))))


def _await_voters(
    session: Session, expect: int | None, rule: QuorumRule | None, deadline: Deadline
) -> tuple[Node, ...]:
    """Return Serf's members once enough or too many of them have the voter tag, or raise FoundingRefused.

    This waits only if Serf has enough nodes, since some of them may just be starting their agents.
    """
    with waiting_for("agents") as wait:
        while True:
            members = session.members()
            candidates = future_voters(members)
            # A cluster of one or two voters must be asked for explicitly. None of them may ever fail, and a
            # node that has lost its ledger and sees no others must not bootstrap a second cluster.
            expected = expect or max(expected_voters(members) if rule is None else rule.min_votes, MIN_VOTERS)
            if len(candidates) >= expected or len(candidates) > MAX_VOTERS:
                return members
            wait.what = agents_so_far(len(candidates), expected)
            if len(members) < expected or not deadline.left_s() or session.stop.wait(GOSSIP_TICK_S):
                break
    text = "no node is set up as a voter yet"
    if candidates:
        names = ", ".join(node.name for node in candidates)
        text = f"a new cluster needs at least {expected} voters, but Serf shows {len(candidates)}: {names}"
    raise FoundingRefused(text, hint=missing_voters_hint(members))


def _could_bootstrap_twice(members: Iterable[Node]) -> bool:
    """Return whether the nodes that have no voter tag so far are enough for a cluster of their own.

    When many agents start together, two nodes may each see three tags first, with no voter in common.
    """
    return sum(node.status == MemberStatus.ALIVE and not node.votes for node in members) >= MIN_VOTERS


def future_voters(members: Iterable[Node]) -> list[Node]:
    """Return the nodes that a bootstrap includes: those that have the voter tag and have not left Serf."""
    return [
        node
        for node in members
        if node.votes and node.status in (MemberStatus.ALIVE, MemberStatus.FAILED, MemberStatus.LEAVING)
    ]


def expected_voters(members: Iterable[Node]) -> int:
    """Return the number of voters that `polity init` or `polity agent --expect` asks for, or 0.

    A node that has left may already belong to a cluster, and would not be asked. So its plan does not count.
    """
    return max((node.expects for node in members if node.status != MemberStatus.LEFT), default=0)


def has_plan(members: Iterable[Node]) -> bool:
    """Return whether `polity init` has planned the voters. Their list is then not trimmed."""
    return expected_voters(node for node in members if not node.auto) > 0


def rule_for(voters: int) -> QuorumRule:
    """Return the default rule, a majority of at least two votes unless there is only one voter."""
    return SimpleMajority._replace(min_votes=min(DEFAULT_MIN_VOTES, voters))


def bootstrap_error(outcome: BootstrapOutcome, status: Mapping[str, str], namespace: str) -> PolityError:
    """Return the error for a failed bootstrap. `status` has the Serf status of each intended voter."""

    def with_status(names: tuple[str, ...]) -> str:
        return ", ".join(f"{n} ({status[n]})" if n in status else n for n in names)

    match outcome.verdict:
        case BootstrapVerdict.UNKNOWN:
            return OutcomeUnknown(
                "it is not known whether the cluster was bootstrapped: no confirmation from "
                f"{with_status(outcome.missing)}",
                hint="run `polity found` again; it is safe to repeat",
            )
        case BootstrapVerdict.CLONED if len(outcome.missing) == 1:
            return FoundingRefused(
                f"{outcome.missing[0]} answers with two voter ids",
                hint="that node uses two ledgers (records of votes); set the same POLITY_STATE_DIR for "
                "Serf's event handler polity-hook and `polity agent`",
            )
        case BootstrapVerdict.CLONED:
            return FoundingRefused(
                f"these nodes have the same voter id: {', '.join(outcome.missing)}",
                hint="a ledger was copied from one node to another. On the node with the copy, "
                f"{REPLACE_LEDGER}. Then run `polity found` again",
            )
        case BootstrapVerdict.CLASH if outcome.other is None:
            return FoundingRefused(
                "another bootstrap attempt is in progress and did not finish in time",
                hint="wait for it, or run `polity found` again",
            )
        case BootstrapVerdict.CLASH:
            return _unfinished_error(outcome, status)
    return FoundingRefused(
        f"no answer from {with_status(outcome.missing)}; all {len(outcome.mine)} nodes with the voter tag "
        "must be reachable to bootstrap the cluster",
        hint="run `polity agent --install` there, or run `polity doctor` there to see what is "
        f"missing. If a node should not vote, remove its tag {namespace}=voter. If it is permanently down, "
        "remove it from Serf with `serf force-leave -prune NODE`",
    )


def _unfinished_error(outcome: BootstrapOutcome, status: Mapping[str, str]) -> FoundingRefused:
    """Return the error for an earlier bootstrap that can be neither finished nor ignored."""
    assert outcome.other is not None
    voters = ", ".join(entry.node for entry in outcome.other.voters)
    text = f"an interrupted bootstrap with the voters {voters} cannot finish"
    steps = (
        f"`polity dissolve` on {', '.join(outcome.accepted_by)}. The next election or `polity found` then "
        "bootstraps the cluster"
    )
    if not outcome.missing:
        return FoundingRefused(
            f"{text}, because other nodes have accepted a different voter list", hint=f"run {steps}"
        )
    missing = ", ".join(outcome.missing)
    dead = [node for node in outcome.missing if status.get(node) == MemberStatus.FAILED]
    prunes = "".join(f"`serf force-leave -prune {shell_word(node)}`, then " for node in dead)
    return FoundingRefused(
        f"{text} without {missing} (unreachable, not set up as a voter, or using a new ledger)",
        hint=f"bring {missing} back if you can, because the cluster may already be running there. If each "
        f"of these nodes or its ledger (its record of votes) is permanently lost, run {prunes}{steps}",
    )
