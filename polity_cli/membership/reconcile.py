"""Updates the voter list automatically to match Serf membership.

- A responding node with the voter tag is added.
- If a node returns without its ledger, its new voter replaces the old one.
- A node that left Serf gracefully is removed, but only after `leave_grace_s`, because a service restart looks
  the same.
- A drained node is neither removed nor added.
- A failed node is kept, unless `strike_failed_after_s` is set.
- An interrupted change is completed.

Every change is decided by consensus. A change is not made if it would leave too few responding voters or
reduce fault tolerance. With three or five voters, a departed one therefore stays on the list until another
node has joined.

Agents check every `tend_every_s` seconds. On nodes that have only the hook, the hook starts a process for the
check (`hook.py`). It runs until every departed node that can be removed has returned or been removed.

A file next to the ledger records since when each node has been absent, so that the grace period continues
across processes. Its modification time is the time of the last check. Serf forgets absent nodes after a day
or a restart, after which only the voters know who left (`departures.py`).
"""

import json
import os
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from time import time
from typing import NamedTuple

from polity_cli.client import own_voter
from polity_cli.client.departures import has_left
from polity_cli.client.drains import is_drained, seems_drained
from polity_cli.client.electorate import reread_electorate
from polity_cli.client.session import Session
from polity_cli.config.paths import file_of
from polity_cli.config.settings import ReconcileSettings
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.enrolment import MOST_VOTERS, can_spare_any
from polity_cli.errors import BadInput
from polity_cli.membership import voters
from polity_cli.membership.voters import VoterList
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system import files, locks
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.transport.port import Node
from polity_cli.voter.departures import Departures

_TIMEOUT_S = 120.0
"""Nobody waits for a reconciliation, and hooks carry many roles over slowly."""
_TURN_S = 3.0
"""A node waits this long for each node with an earlier turn, so that it sees that node's change begin."""
_MOST_TURNS = 10
_CHANGE_S = 15.0
"""How long another node has to complete a change that it has started."""
_LOCK_TIMEOUT_S = 0.1
"""A hook takes the lock for a moment, to see whether it is free."""
_UNWATCHED_S = 300.0
"""After this long without a check, grace periods restart: the cluster may be starting node by node."""


class Absences(NamedTuple):
    """Nodes that have left or failed: name, status, and when that was first seen, in Unix time."""

    seen: tuple[tuple[str, str, float], ...] = ()

    @property
    def left(self) -> frozenset[str]:
        return frozenset(node for node, status, _ in self.seen if status == MemberStatus.LEFT)

    def after(self, pause_s: float) -> "Absences":
        """The absences that still count if the last check was `pause_s` seconds ago."""
        if abs(pause_s) <= _UNWATCHED_S:
            return self
        return Absences(tuple(absence for absence in self.seen if absence[1] != MemberStatus.LEFT))

    def updated(self, nodes: Iterable[Node], now_s: float) -> "Absences":
        """The absences according to the current status of these nodes. Nodes that came back are dropped."""
        before = {(node, status): since for node, status, since in self.seen}
        gone = [
            (node.name, node.status)
            for node in nodes
            if node.status in (MemberStatus.LEFT, MemberStatus.FAILED)
        ]
        # If the clock was set back, an absence restarts now. Otherwise its grace period would last too long.
        return Absences(
            tuple(
                (node, status, min(now_s, before.get((node, status), now_s))) for node, status in sorted(gone)
            )
        )

    def over(self, limits: ReconcileSettings, now_s: float) -> frozenset[str]:
        """The nodes that have been absent for longer than allowed."""
        limit_of: dict[str, float | None] = {
            MemberStatus.LEFT: limits.leave_grace_s,
            MemberStatus.FAILED: limits.strike_failed_after_s,
        }
        return frozenset(
            node
            for node, status, since in self.seen
            if (limit := limit_of[status]) is not None and now_s - since >= limit
        )

    def may_return(self, limits: ReconcileSettings, now_s: float) -> frozenset[str]:
        """The nodes that have left, but not for longer than allowed."""
        return self.left - self.over(limits, now_s)


def is_due(
    electorate: Electorate, members: Iterable[Node], node: str, voter: bytes, gone: frozenset[str]
) -> bool:
    """Whether the electorate differs from the cluster, as far as `node` can see without queries.

    `voter` is the id of the node's own voter, empty if it has none.
    """
    enrolled = {e.node for e in electorate.voters}
    if electorate.is_joint or can_spare_any(electorate.goal, gone):
        return True
    if voter and node in enrolled and electorate.node_of(voter) != node:
        return True
    has_room = len(enrolled) < MOST_VOTERS
    tagged = [member for member in members if member.is_live_voter]
    return has_room and any(member.name not in enrolled for member in tagged)


def reconcile(
    session: Session,
    limits: ReconcileSettings,
    *,
    state_dir: str,
    wait: Callable[[float], bool],
    now_s: Callable[[], float] = time,
) -> bool:
    """Check once and change the electorate if it does not match; True if it was changed.

    `wait(seconds)` sleeps, and returns True if the caller wants to stop. Raises PolityError.
    """
    electorate = session.electorate(deadline=Deadline(_TIMEOUT_S))
    enrolled = {e.node for e in electorate.voters}
    absences = _record_absences(session, enrolled, state_dir, now_s())
    # Only the node whose turn has come asks a quorum about drains: each query starts a hook on every node.
    overdue = frozenset(node for node in absences.over(limits, now_s()) if not seems_drained(session, node))
    gone = _confirmed(session, absences, overdue) if can_spare_any(electorate.goal, overdue) else frozenset()
    for node, status, since in absences.seen:
        if node in enrolled:
            verdict = "may be removed" if node in gone else "stays a voter"
            logger.debug(
                "voter list: %s %s; Serf has shown it as %s for %.0f s", node, verdict, status, time() - since
            )
    found = _wait_for_turn(session, electorate, gone, wait)
    if found is None:
        return False
    # Without a quorum nobody can be removed, and asking until one answers would keep busy hooks behind.
    return _match(session, found, _undrained(session, gone) if found.spare >= 0 else frozenset())


def _wait_for_turn(
    session: Session, electorate: Electorate, gone: frozenset[str], wait: Callable[[float], bool]
) -> VoterList | None:
    """Give nodes with an earlier turn time to make the change. Returns None if no change is left to make."""
    voter = me.voter if (me := own_voter.identity(session)) else b""
    while is_due(electorate, session.members(), session.node, voter, gone):
        if wait(_TURN_S * _turn(electorate, session) + _CHANGE_S * electorate.is_joint):
            break
        newest = reread_electorate(session)  # another node may have changed it
        if newest.epoch == electorate.epoch:
            found = voters.voter_list(session, deadline=Deadline(_TIMEOUT_S))
            newest = found.electorate
            if newest.epoch == electorate.epoch:
                return found
        electorate = newest
    return None


def _match(session: Session, found: VoterList, gone: frozenset[str]) -> bool:
    """Change the electorate to match the cluster; True if it was changed."""
    # A drained node may be about to reboot, and the other drains have not reckoned with a larger quorum.
    enrolled = {e.node for e in found.electorate.voters}
    present = (
        voter for voter in found.present if voter[0] in enrolled or not seems_drained(session, voter[0])
    )
    found = found._replace(present=tuple(present))
    # If removing the absent nodes is not possible, the other changes may still be.
    for removed in (gone, frozenset()):
        wish = voters.wish_to_sync(session, found, gone=removed)._replace(keeps_tolerance=True)
        try:
            plan = voters.plan(wish, found)
        except BadInput as error:
            logger.warning("not changing the voter list: %s", error)
            continue
        logger.debug(
            "voter list: planning to add %s and remove %s; %d voters are reachable now, and %d afterwards",
            ", ".join(plan.enrols) or "no node",
            ", ".join(plan.strikes) or "no node",
            plan.answer_before,
            plan.answer_after,
        )
        if plan.is_empty:
            return False
        if plan.lacks and not found.electorate.is_joint:
            logger.warning(
                "not changing the voter list until %d more of the new voters are reachable", plan.lacks
            )
            continue
        changed = voters.carry_out(session, wish, found, deadline=Deadline(_TIMEOUT_S))
        names = ", ".join(e.node for e in changed.electorate.voters)
        logger.info(
            "voter list version %d: %s; %d roles carried over",
            changed.electorate.epoch,
            names,
            len(changed.carried),
        )
        return changed.electorate != found.electorate
    return False


def nodes_that_left(session: Session, voters: Collection[str], state_dir: str) -> frozenset[str]:
    """The nodes that have left Serf, including `voters` that left and that Serf has forgotten since."""
    absences = _record_absences(session, voters, state_dir, time())
    return _undrained(session, _confirmed(session, absences, absences.left))


def _undrained(session: Session, nodes: frozenset[str]) -> frozenset[str]:
    return frozenset(name for name in nodes if not is_drained(session, name, Deadline(_TIMEOUT_S)))


def _confirmed(session: Session, absences: Absences, nodes: frozenset[str]) -> frozenset[str]:
    """Drop from `nodes` each node that Serf has forgotten, unless a quorum confirms that it has left."""
    forgotten = (nodes & absences.left) - {node.name for node in session.members()}
    return nodes - {name for name in forgotten if not has_left(session, name)}


def reconcile_until_settled(
    session: Session,
    limits: ReconcileSettings,
    *,
    state_dir: str,
    wait: Callable[[float], bool],
) -> bool:
    """Reconcile now, and again when the grace period of the nodes that have left is over.

    This is for nodes without an agent, and only one process of a node does it at a time. Returns True if the
    electorate was changed.
    """

    def awaits_leaver() -> bool:
        """Whether a voter has left, may still come back, and is removed if it does not."""
        electorate = reread_electorate(session)
        now_s = time()
        absences = _record_absences(session, {e.node for e in electorate.voters}, state_dir, now_s)
        return can_spare_any(electorate.goal, absences.may_return(limits, now_s))

    def own_polity() -> bytes:
        return me.polity if (me := own_voter.identity(session)) else b""

    lock = take_charge(session, state_dir) if limits.tend_every_s else None
    if lock is None:
        return False
    is_changed = False
    try:
        polity = own_polity()
        while True:
            is_awaited = awaits_leaver()
            is_changed |= reconcile(session, limits, state_dir=state_dir, wait=wait)
            if not is_awaited:
                return is_changed
            while awaits_leaver():
                if wait(limits.tend_every_s) or (polity and own_polity() != polity):
                    return is_changed
    finally:
        os.close(lock)


def take_charge(session: Session, state_dir: str) -> int | None:
    """Take the lock that keeps the hook from starting a reconciliation. None if another process holds it."""
    path = file_of(state_dir, session.namespace, session.node, "reconciled")
    with suppress(OSError):
        return locks.acquire(path, _LOCK_TIMEOUT_S)
    return None


def _turn(electorate: Electorate, session: Session) -> int:
    """How many nodes have their turn before this node: voters go first, in the order of their names."""
    enrolled = {e.node for e in electorate.voters}
    alive = sorted((node.name not in enrolled, node.name) for node in session.members() if node.is_live_voter)
    names = [name for _, name in alive]
    return min(names.index(session.node) if session.node in names else len(names), _MOST_TURNS)


def _record_absences(session: Session, voters: Collection[str], state_dir: str, now_s: float) -> Absences:
    """Find out which nodes are absent, and record it.

    A voter that Serf has forgotten and that this node did not see leave counts as failed: it may be cut off.
    """
    nodes = {node.name: node for node in session.members()}
    departures = Departures(state_dir, session.namespace, session.node)
    for name in voters:
        if name in nodes:
            with suppress(OSError):
                departures.see(name, nodes[name].status)
        else:
            nodes[name] = Node(name, MemberStatus.LEFT if name in departures else MemberStatus.FAILED, True)
    path = file_of(state_dir, session.namespace, session.node, "absences")
    known = _read(path, now_s)
    absences = known.updated(nodes.values(), now_s)
    if absences != known:
        with suppress(OSError):
            files.replace(path, json.dumps(absences.seen).encode(), 0o644)
    with suppress(OSError):
        os.utime(path, (now_s, now_s))
    return absences


def _read(path: str, now_s: float) -> Absences:
    try:
        with open(path, encoding="utf-8") as file:
            seen = Absences(tuple((str(n), str(s), float(at)) for n, s, at in json.load(file)))
            return seen.after(now_s - os.fstat(file.fileno()).st_mtime)
    except (OSError, ValueError, TypeError):
        return Absences()  # all absences then start now
