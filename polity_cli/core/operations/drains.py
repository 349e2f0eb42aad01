"""Finds out which nodes are drained (`consensus/drain_marks.py`).

A node is drained while it holds its *mark*, a role that is hidden from users.
"""

from collections.abc import Collection
from math import inf

from polity_cli.core.client import queries
from polity_cli.core.client.explain import leaving_error
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus import drain_marks
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.work_locks import check_no_lock
from polity_cli.core.operations import own_voter
from polity_cli.errors import BadInput, Drained
from polity_cli.system.clock import Deadline, monotonic

_CACHE_WITH_AGENT_S = 10.0
"""How long to cache a quorum's answer about a drain, unless the local ledger changes."""
_CACHE_WITH_HOOKS_S = 30.0
"""The same for hooks, which can handle fewer queries."""


def check_unreserved(role: str) -> str:
    """Return `role`, or raise BadInput if it is the name of a drain mark or a work lock."""
    check_no_lock(role)
    if drain_marks.is_mark(role):
        raise BadInput(
            f"role names that start with {drain_marks.PREFIX} are reserved",
            hint="choose another name; to drain a node, use `polity drain`",
        )
    return role


def is_drained(
    session: Session, node: str, deadline: Deadline, *, role: str = "", retry: bool = False
) -> bool:
    """Ask a quorum whether `node` is drained. Query errors mention `role`, if it is given."""
    outcome = session.query(mark_of(node), deadline=deadline, retry=retry)
    return answered(role or f"the drain of {node}", outcome, session.voter_list()).holder == node


def seems_drained(session: Session, node: str = "") -> bool:
    """Return whether the local ledger shows a drain, or is unreadable and so cannot rule one out.

    The ledger may have missed a drain while its voter was down.
    """
    node = node or session.node
    return own_voter.confirmed(session, mark_of(node)).holder == node or own_voter.is_unreadable(session)


def seemingly_drained(session: Session, nodes: Collection[str]) -> frozenset[str]:
    """Return those of `nodes` that the local ledger shows as drained.

    If the ledger is unreadable, this asks a quorum and may raise NoQuorum.
    """
    if not nodes:
        return frozenset()
    marks = session.ledger_reader.read(
        lambda ledger: ledger.roles_with_prefix(drain_marks.PREFIX), set[str]()
    )
    shown = frozenset(node for node in nodes if mark_of(node) in marks and seems_drained(session, node))
    if own_voter.is_unreadable(session):
        return frozenset(nodes).intersection(list_drained(session, Deadline(DEFAULT_TIMEOUT_S)))
    return shown


def drained(node: str) -> Drained:
    """Return the error for an attempt to give a role to a drained node."""
    # Do not suggest an undrain command: pasting it could undrain a node that is about to reboot.
    return Drained(f"{node} is drained", hint="run `polity status` to see when and why it was drained")


def check_undrained(
    session: Session, role: str, node: str, deadline: Deadline, *, retry: bool = False
) -> None:
    """Raise Drained if a drained `node` is to get a role that it does not hold yet."""
    if is_drained(session, node, deadline, role=role, retry=retry):
        name = session.name_of(role, deadline=deadline)
        if session.tenure_of(name, deadline=deadline).holder != node:
            raise drained(node)


def list_drained(session: Session, deadline: Deadline) -> dict[str, Tenure]:
    """Return the drained nodes like `drained_in`, using one short list query.

    The result is empty if a register does not fit into a reply. Raises NoQuorum.
    """
    voter_list = session.voter_list(deadline=deadline)
    prefix = drain_marks.PREFIX
    listed = queries.list_holders(session.voters, voter_list, deadline=deadline, until=f"{prefix}\x7f")
    session.records.follow(voter_list)
    tenures, unsettled = listed or ({}, [])
    for name in unsettled:
        if drain_marks.is_mark(name):
            tenures[name] = session.tenure_of(name, deadline=deadline)
    return drain_marks.drained_in(tenures)


def list_marks(session: Session, deadline: Deadline) -> set[str]:
    """Return the drain marks that were ever decided, and perhaps other names. Raises NoQuorum."""
    with session.records.tracking(deadline) as voter_list:
        until = f"{drain_marks.PREFIX}\x7f"
        listed = queries.list_holders(session.voters, voter_list, deadline=deadline, until=until)
    return set(session.roles(deadline=deadline)) if listed is None else {*listed[0], *listed[1]}


class DrainWatch:
    """Checks for a `polity run` process whether its node is drained or leaving."""

    def __init__(self) -> None:
        self._local_mark = VACANT
        self._is_drained = False
        self._ask_at_s = -inf
        self._may_be_leaving = False

    def check_not_leaving(self, session: Session) -> None:
        """Raise Drained after `polity leave`. An idle standby skips this, because it lists Serf's members."""
        self._may_be_leaving = True
        # `last_members` may be from before an election that took longer than the whole leave.
        if any(node.name == session.node and node.is_leaving for node in session.members()):
            raise leaving_error(session.node)
        self._may_be_leaving = False

    def check(self, session: Session, role: str, deadline: Deadline, *, must_ask: bool = False) -> None:
        """Raise Drained if this node is drained or leaving.

        A quorum is queried if the node seems drained, or if `must_ask` is set. Errors of that query are
        raised too.
        """
        node = session.node
        if must_ask or self._may_be_leaving:
            self.check_not_leaving(session)
        hint = own_voter.confirmed(session, mark_of(node))
        is_outdated = hint != self._local_mark or monotonic() >= self._ask_at_s
        may_be_drained = self._is_drained or hint.holder == node or own_voter.is_unreadable(session)
        if must_ask or (is_outdated and may_be_drained):
            self._is_drained = is_drained(session, node, deadline, role=role)
            self._local_mark = hint
            self._ask_at_s = monotonic() + (_CACHE_WITH_AGENT_S if session.has_agent else _CACHE_WITH_HOOKS_S)
        if self._is_drained:
            raise drained(node)
