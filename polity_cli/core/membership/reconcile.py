"""Updates the voter list automatically, and completes interrupted changes.

Each check observes the cluster (`observation.py`), computes a change (`policy.py`), and has it decided by
consensus. The voters take turns, so that they rarely compete.

Agents check regularly (`maintainer.py`). On nodes that have only the hook, the hook starts a process for the
check (`hook.py`). It runs until every departed node that can be removed has returned or been removed.
"""

import os
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from math import ceil

from polity_cli.core.client.first_list import awaits_trim
from polity_cli.core.client.session import Session
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.ballot import round_of_time
from polity_cli.core.consensus.carry_over import ROLES_AT_ONCE
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_change import VoterChange, can_remove_any
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.membership.change import error_of_change
from polity_cli.core.membership.observation import is_departure_confirmed, observe, verified_change
from polity_cli.core.membership.policy import VoterFacts, next_change, nodes_of
from polity_cli.core.membership.voter_health import NO_FINDINGS, ObservedHealth
from polity_cli.core.membership.voters import VoterListStatus, read_voter_status
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.drains import is_drained
from polity_cli.core.operations.reconfigure import reconfigure
from polity_cli.core.operations.voter_list import reread_voter_list
from polity_cli.errors import NoQuorum
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system import locks
from polity_cli.system.clock import Deadline, time
from polity_cli.system.log import logger

_TIMEOUT_S = 120.0
"""The timeout is long, because nobody waits for a reconciliation and hooks are slow to copy many roles."""
_TURN_S = 3.0
"""A node waits this long for each node with an earlier turn, so that it sees that node's change begin."""
_MAX_TURNS = 10
_TRIM_TURN_S = 4 * _TURN_S
"""The turn for trimming a large group. Its node first asks all others, and waits for those that hang."""
_CHANGE_S = 15.0
"""How long another node has to complete a change that it has started."""
_POLL_S = 0.25
"""How often a node that waits for its turn reads its ledger, to see whether the change has been made."""
_LOCK_TIMEOUT_S = 0.1
"""A hook takes the lock for a moment, to see whether it is free."""


def reconcile(
    session: Session,
    limits: ReconcileSettings,
    *,
    state_dir: str,
    wait: Callable[[float], bool],
    deadline: Deadline | None = None,
    may_shrink_to_one: bool = False,
    health: ObservedHealth = NO_FINDINGS,
) -> bool:
    """Check the voter list once, and change it if that is due. Returns True if it was changed.

    `wait(seconds)` sleeps, and returns True if the caller wants to stop. `polity leave` sets
    `may_shrink_to_one` when it has run out of time, and then does not wait for its turn. Only an agent
    knows the voters' `health`. Raises PolityError.
    """

    def next_deadline() -> Deadline:
        return deadline or Deadline(_TIMEOUT_S)

    def observe_now(voter_list: VoterList) -> VoterFacts:
        facts = observe(session, voter_list, state_dir, time(), health)
        return facts._replace(may_shrink_to_one=may_shrink_to_one)

    voter_list = session.voter_list(deadline=next_deadline())
    is_changed = False
    while True:
        facts = observe_now(voter_list)
        _log_absences(facts)
        if not is_due(voter_list, facts, limits):
            return is_changed
        if not may_shrink_to_one and not _wait_for_turn(session, voter_list, facts, limits, wait):
            return is_changed
        if not may_shrink_to_one and _are_roles_being_copied(session):
            return is_changed  # the change stays due, so the caller checks again
        # A plan is valid for one list only, so start again whenever another node has changed it.
        if (newest := reread_voter_list(session)).epoch != voter_list.epoch:
            voter_list = newest
            continue
        voter_status = read_voter_status(session, deadline=next_deadline())
        if voter_status.voter_list.epoch != voter_list.epoch:
            voter_list = voter_status.voter_list
        elif voter_list.is_joint:
            is_changed |= _apply_change(session, voter_list, None, next_deadline())
            voter_list = reread_voter_list(session)
        else:
            change = _plan(session, observe_now(voter_list), voter_status, limits, next_deadline())
            return (
                change is not None and _apply_change(session, voter_list, change, next_deadline())
            ) or is_changed


def is_due(voter_list: VoterList, facts: VoterFacts, limits: ReconcileSettings) -> bool:
    """Return whether a change has to be made or completed."""
    return voter_list.is_joint or next_change(facts, limits) is not None


def _are_roles_being_copied(session: Session) -> bool:
    """Return whether this node's voter has just accepted a full batch of roles for an unfinished change.

    Copying thousands of roles outlasts all turns, and the voter list does not show it. Each node that joined
    in would copy them all again. A ballot's round is its time, so a wrong clock only brings that waste back.
    """
    if (view := own_voter.view(session, VOTER_LIST)) is None:
        return False
    _, membership = view
    after_last_change = membership.accepted.round + 1
    earliest = max(after_last_change, round_of_time(time() - _TURN_S))
    return own_voter.has_batch(session, range(earliest, round_of_time(time() + _TURN_S)), ROLES_AT_ONCE)


def _log_absences(facts: VoterFacts) -> None:
    for node in sorted(nodes_of(facts.voters) & facts.absent.keys()):
        kind = "replaceable" if node in facts.replaceable else "permanent"
        logger.debug(
            "voter list: Serf has shown the %s voter %s as %s for %.0f s", kind, node, *facts.absent[node]
        )


def _wait_for_turn(
    session: Session,
    voter_list: VoterList,
    facts: VoterFacts,
    limits: ReconcileSettings,
    wait: Callable[[float], bool],
) -> bool:
    """Give nodes with an earlier turn time to make the change. Returns False if the caller wants to stop."""
    turn = _turn_number(session, facts)
    delay_s = _CHANGE_S if voter_list.is_joint else 0.0
    if awaits_trim(voter_list, limits):
        delay_s += _TRIM_TURN_S * turn  # nodes that shared a last turn would all connect to one another
    else:
        delay_s += _TURN_S * min(turn, _MAX_TURNS)
    if not facts.replaceable:
        return not wait(delay_s)
    # The next change may be due within seconds, so do not wait for one that has already been made.
    for _ in range(ceil(delay_s / _POLL_S)):
        if wait(_POLL_S):
            return False
        if reread_voter_list(session).epoch != voter_list.epoch:
            break
    return True


def _turn_number(session: Session, facts: VoterFacts) -> int:
    """Return how many nodes have their turn before this one. Voters go first, in order of name."""
    listed = nodes_of(facts.voters)
    has_new_ledger = facts.voters.node_of(facts.responding.get(session.node, b"")) is None
    if has_new_ledger and session.node in listed & facts.replaceable:
        return 0  # no other node knows that a change is due
    alive = sorted((node.name not in listed, node.name) for node in session.members() if node.is_live_voter)
    names = [name for _, name in alive]
    return names.index(session.node) if session.node in names else len(names)


def _plan(
    session: Session,
    facts: VoterFacts,
    voter_status: VoterListStatus,
    limits: ReconcileSettings,
    deadline: Deadline,
) -> VoterChange | None:
    if (
        voter_status.quorum_margin < 0
    ):  # retrying until a quorum replies would add to the backlog of busy hooks
        logger.warning(
            "not changing the voter list until %d more of the voters are reachable",
            -voter_status.quorum_margin,
        )
        return None
    change = verified_change(session, facts, voter_status, limits, deadline)
    if change is not None:
        logger.debug(
            "voter list: planning to add %s and remove %s",
            ", ".join(sorted(entry.node for entry in change.add)) or "no node",
            ", ".join(sorted(change.remove)) or "no node",
        )
    return change


def _apply_change(
    session: Session, voter_list: VoterList, change: VoterChange | None, deadline: Deadline
) -> bool:
    """Make a change, or complete the one in progress. Returns False if another node was faster."""
    target = None if change is None else change.applied_to(voter_list.current)
    check = None if change is None else partial(_check_not_leaving, session, change)
    outcome = reconfigure(session, voter_list, target, deadline=deadline, retry=False, check=check)
    if outcome.verdict in (ReconfigurationVerdict.OVERTAKEN, ReconfigurationVerdict.NOTHING):
        return False
    if outcome.verdict is not ReconfigurationVerdict.CHANGED:
        raise error_of_change(outcome, in_doubt=outcome.may_take_effect)
    logger.info(
        "voter list version %d: %s; %d roles carried over",
        outcome.voter_list.epoch,
        ", ".join(entry.node for entry in outcome.voter_list.voters),
        len(outcome.carried),
    )
    return True


def _check_not_leaving(session: Session, change: VoterChange) -> None:
    """Abandon a slow change if a spare withdraws, because `polity leave` sees only proposed changes."""
    added = {entry.node for entry in change.add}
    for node in session.members():
        if node.is_leaving and node.name in added:
            raise NoQuorum(f"{node.name} is leaving, so it was not added to the voter list")


def nodes_that_left(session: Session, voters: Collection[str], state_dir: str) -> frozenset[str]:
    """Return the undrained `voters` that have left Serf, even if Serf has forgotten them since."""
    memory = VoterMemory(state_dir, session.namespace, session.node)
    left = memory.absences(session.members(), voters, time()).left.intersection(voters)
    confirmed = (node for node in left if is_departure_confirmed(session, node))
    return frozenset(node for node in confirmed if not is_drained(session, node, Deadline(_TIMEOUT_S)))


def reconcile_until_settled(
    session: Session,
    limits: ReconcileSettings,
    *,
    state_dir: str,
    wait: Callable[[float], bool],
) -> bool:
    """Reconcile now, and again when the grace period of the nodes that have left is over.

    This is for nodes without an agent, and only one process of a node does it at a time. Returns True if the
    voter list was changed.
    """

    def awaits_departed_voter() -> bool:
        """Return whether a voter has left, may still come back, and is removed if it does not."""
        voter_list = reread_voter_list(session)
        may_return = frozenset(
            node
            for node, absence in observe(session, voter_list, state_dir, time()).absent.items()
            if absence.status == MemberStatus.LEFT and absence.seconds < limits.leave_grace_s
        )
        return can_remove_any(voter_list.goal, may_return)

    def own_cluster_id() -> bytes:
        return me.polity if (me := own_voter.identity(session)) else b""

    lock = try_lock(session, state_dir) if limits.tend_every_s else None
    if lock is None:
        return False
    is_changed = False
    try:
        cluster_id = own_cluster_id()
        while True:
            is_awaited = awaits_departed_voter()
            is_changed |= reconcile(session, limits, state_dir=state_dir, wait=wait)
            if not is_awaited:
                return is_changed
            while awaits_departed_voter():
                if wait(limits.tend_every_s) or (cluster_id and own_cluster_id() != cluster_id):
                    return is_changed
    finally:
        os.close(lock)


def try_lock(session: Session, state_dir: str) -> int | None:
    """Take the lock that keeps the hook from starting a reconciliation.

    Returns None if another process holds it.
    """
    path = file_of(state_dir, session.namespace, session.node, "reconciled")
    with suppress(OSError):
        return locks.acquire(path, _LOCK_TIMEOUT_S)
    return None
