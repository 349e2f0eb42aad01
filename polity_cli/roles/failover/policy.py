"""Decides when a node takes over a role, from its observations and the time. It performs no I/O.

Safety does not depend on this module. A failover is conditional on the holder and the term that were
observed, so it has no effect once either has changed, and a quorum decides it like any election. These rules
only keep nodes from acting too early, or all at once:

- If the holder has failed or left, take over after `takeover_delay`.
- If Serf does not list the holder, do the same, but wait at least 10 seconds. The local Serf agent may not
  have heard of that node yet.
- If the holder is alive again or the term has changed, restart the timer.
- After several seconds without an observation, also restart it, because the holder may have been back.
- If the role is vacant, request it after 2 seconds, so that an operator who recalls a role can elect another
  node first.

Candidates take turns (`stagger_s`). When its turn comes, a node checks with its own voter whether another
node is already acting, and gives that node time to finish.
"""

import math
from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.timing import MAX_BLIND_S, SETTLE_S
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import backoff_s

VACANCY_DELAY_S = 2.0
"""How long a role stays vacant before candidates request it.

It lets an operator's script elect another node after it has recalled a role.
"""
UNLISTED_DELAY_S = 10.0
"""The minimum failover delay if Serf does not list the holder.

A Serf agent that has just started may not have heard of the holder's node yet.
"""
ATTEMPT_S = 3.0
"""How long to let another node's attempt run. An election among many or busy nodes takes seconds."""
MAX_GAP_S = 15.0
"""After a longer gap between two observations, the earlier observation says nothing about the present."""
_STEP_S = 0.25
"""One poll of the manager, so that a candidate can see the attempt of the candidate before it."""
_FIRST_STEPS = 3
"""How many steps the second candidate waits. By then it has seen the first candidate's attempt, although
nodes notice a failure up to half a second apart."""
_LONGEST_BACKOFF_S = 30.0
"""Long enough to relieve overloaded voters, and short enough to fail over soon after they recover."""


class HolderState(Enum):
    HELD = "held"
    GONE = "the holder's node failed or left"
    UNLISTED = "Serf does not list the holder's node"
    VACANT = "vacant"


class Action(Enum):
    REPLACE = "take the role from its holder"
    ELECT = "request the vacant role"


class Observation(NamedTuple):
    """What a node sees of a role at one moment: its newest tenure, and Serf's status of the holder's node.

    `status` is None if Serf does not list that node. `register` is the local voter's record of the role,
    which changes with each attempt of any node. `previous_holder` held the role before it became
    vacant, if known.
    """

    tenure: Tenure
    status: str | None
    register: object = None
    previous_holder: str | None = None


class RoleView(NamedTuple):
    """What a node has observed of a role over time.

    `since_s` is when the role entered its state, `observed_s` the last observation, `attempt_s` the last sign
    of an attempt by any node. After `failures` attempts of its own, this node waits until `retry_s`, which
    is infinite if it will never replace this holder.
    """

    tenure: Tenure
    state: HolderState
    since_s: float
    observed_s: float
    register: object = None
    attempt_s: float = float("-inf")
    was_held_here: bool = False
    retry_s: float = float("-inf")
    failures: int = 0


def update(before: RoleView | None, seen: Observation, node: str, now_s: float) -> RoleView:
    """Return the view of `node` after another observation."""
    state = _state(seen)
    attempt_s = float("-inf")
    if before is not None and before.tenure == seen.tenure:
        # An attempt counts even if it started before this node noticed that the role needs a new holder.
        attempt_s = before.attempt_s if seen.register == before.register else now_s
    if before is None or not _is_same_state(before, seen.tenure, state, now_s):
        previous_holder = seen.previous_holder if before is None else before.tenure.holder
        was_held_here = state is HolderState.VACANT and previous_holder == node
        return RoleView(seen.tenure, state, now_s, now_s, seen.register, attempt_s, was_held_here)
    has_observation_gap = state is not HolderState.VACANT and now_s - before.observed_s > MAX_BLIND_S
    since_s = now_s if has_observation_gap else before.since_s
    return before._replace(
        state=state, since_s=since_s, observed_s=now_s, register=seen.register, attempt_s=attempt_s
    )


def next_action(
    view: RoleView, policy: FailoverPolicy, *, stagger_s: float, quorum_since_s: float
) -> tuple[Action, float] | None:
    """Return what this node has to do about the role, and when, or None if nothing.

    `quorum_since_s` is the time since which this node has continuously seen a quorum of the voters alive.
    """
    match view.state:
        case HolderState.HELD:
            return None
        case HolderState.VACANT:
            if not policy.candidate:
                return None
            action = Action.ELECT
            # A node that gave up or lost the role lets the others go first.
            due_s = view.since_s + (2 * VACANCY_DELAY_S if view.was_held_here else VACANCY_DELAY_S)
        case _:
            if not policy.recall or view.retry_s == math.inf:
                return None
            action = Action.REPLACE
            delay_s = policy.takeover_delay
            if view.state is HolderState.UNLISTED:
                delay_s = max(delay_s, UNLISTED_DELAY_S)
            due_s = max(view.since_s + delay_s, quorum_since_s + SETTLE_S)
    return action, max(stagger_s + max(due_s, view.attempt_s + ATTEMPT_S), view.retry_s)


def back_off(view: RoleView, now_s: float) -> RoleView:
    """Return the view after a failed attempt: the pause before the retry doubles each time."""
    pause_s = backoff_s(view.failures + 1, 1.0, _LONGEST_BACKOFF_S)
    return view._replace(failures=view.failures + 1, retry_s=now_s + pause_s)


def stagger_s(node: str, alive: Collection[str], role: str, priority: int) -> float:
    """Return how long `node` waits for the other candidates. A lower `priority` goes first.

    Nodes of the same priority go in the order of their names. That order starts at a different node for each
    role, so that the roles of one machine do not all move to the same successor. A node does not know which
    others are candidates, so every node that is alive has a turn.

    The second node, and the first node of the next priority, wait long enough to see an attempt by the node
    before them. After that, the number of nodes whose turn has come doubles every two steps, so that even the
    last node of a large cluster does not wait long.
    """
    names = sorted({*alive, node})
    position = (names.index(node) - sum(role.encode())) % len(names) + 1
    steps = _steps(position) + priority * (_steps(len(names)) + _FIRST_STEPS)
    return steps * _STEP_S


def _steps(position: int) -> float:
    """Return the number of steps before the turn of the first node, the second, and so on."""
    return _FIRST_STEPS + 2 * (math.log2(position) - 1) if position > 1 else 0.0


def _state(seen: Observation) -> HolderState:
    if seen.tenure.is_vacant:
        return HolderState.VACANT
    if seen.tenure.is_paused:
        return HolderState.HELD
    if seen.status is None:
        return HolderState.UNLISTED
    return HolderState.GONE if seen.status in (MemberStatus.FAILED, MemberStatus.LEFT) else HolderState.HELD


def _is_same_state(before: RoleView, tenure: Tenure, state: HolderState, now_s: float) -> bool:
    """Return whether the role is still in the same tenure and state, so that its timer goes on."""
    if before.tenure != tenure or now_s - before.observed_s > MAX_GAP_S:
        return False
    absent = (HolderState.GONE, HolderState.UNLISTED)
    return state is before.state or (state in absent and before.state in absent)
