"""A user's access to a polity through the local Serf agent: elections, queries and everything else on roles.

A session finds out what an operation needs, which is the electorate and what this node's own ledger
remembers, and runs it to its outcome. The library's `Polity` adds futures, and the commands add exit codes.
"""

from collections.abc import Callable, Collection

from polity_cli.client.broadcast import deadline_of, left
from polity_cli.client.node import DEFAULT_TIMEOUT_S
from polity_cli.client.role_names import RoleNames, answered
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.messages import Lease, Register
from polity_cli.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.consensus.slot import NO_SLOT, check_slot
from polity_cli.consensus.tenure import (
    MAX_NODE_BYTES,
    Tenure,
    check_name,
    forgetting_claim,
    usable_reason,
)
from polity_cli.errors import BadInput

TENURES = 20
"""The default length of a role's log."""
_FEW_NAMES = 10
_LISTED = 10
"""A list of all roles takes as long as reading a tenth of them one by one."""


class Session(RoleNames):
    """Operations on the roles of a polity. Not to be shared between threads; close it, or use `with`.

    Every operation raises BadInput for invalid names and limits, SerfError if the agent fails, Unfit if this
    node or the electorate has a problem, and NoQuorum if too few voters answer. If there is no polity, an
    election founds one, and `founded` is its record.
    """

    def elect(
        self,
        role: str,
        *,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        retry: bool = False,
        quorum_func: Callable[[int], int] | None = None,
        slot: str = NO_SLOT,
        spares_slot: bool = False,
        reason: str = "",
    ) -> Outcome:
        """Stand for `role` with this node as the candidate.

        The verdict is WON, HELD, LOST, TAKEN, NO_QUORUM or UNKNOWN. `quorum_func` may ask for more votes than
        the electorate's rule. With a `slot`, the role is won only if the slot comes after all that were used;
        HELD says nothing about the slot. This uses it, unless `spares_slot` leaves that to `use_slot`.
        `reason` is shown in the log of the role.
        """
        if slot != NO_SLOT:
            check_slot(slot)
        order = Order(
            Purpose.ELECT,
            role,
            self.node,
            self.operations.rng.id(),
            retry=retry,
            slot=slot,
            spares_slot=spares_slot,
            reason=reason,
        )
        return self._run(order, timeout_s, quorum_func)

    def use_slot(
        self, role: str, tenure: Tenure, slot: str, *, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> Outcome:
        """Use a slot in the tenure that this process has won, just before its command begins.

        The verdict is USED, GUARD if the tenure is over, TAKEN, NO_QUORUM or UNKNOWN.
        """
        order = Order(Purpose.USE, role, self.node, tenure.claim, term=tenure.term, slot=check_slot(slot))
        return self._run(order, timeout_s)

    def recall(
        self,
        role: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        retry: bool = False,
        released: bool = False,
        spares_slot: bool = False,
        final: bool = False,
        reason: str = "",
    ) -> Outcome:
        """Make `role` vacant, but only if `holder` holds it and in `term`, if these are given.

        `released` is for the holder itself, and says that its commands for the role have ended. `spares_slot`
        is for the process that won the term, and says that none has begun, so that its slot is free. `final`
        also ends earlier operations of this node whose outcome is unknown. The verdict is RECALLED, VACANT,
        GUARD, NO_QUORUM or UNKNOWN.
        """
        order = Order(
            Purpose.RECALL,
            role,
            self.node,
            self.operations.rng.id(),
            holder=holder,
            term=term,
            retry=retry,
            released=released,
            spares_slot=spares_slot,
            final=final,
            reason=reason,
        )
        return self._run(order, timeout_s)

    def transfer(
        self,
        role: str,
        to: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        retry: bool = False,
        anew: bool = False,
        reason: str = "",
    ) -> Outcome:
        """Transfer `role` to the node `to`, but only if `holder` holds it and in `term`, if these are given.

        The role is not vacant in between. The verdict is TRANSFERRED, HELD (`to` already holds the role),
        VACANT, GUARD, NO_QUORUM or UNKNOWN. With `anew`, a new term begins even if `to` already holds the
        role. Raises BadInput if Serf does not show `to` alive, except with `anew`.
        """
        to = self._node_named(check_name(to, "node name", MAX_NODE_BYTES))
        alive = sorted(node.name for node in self.members() if node.status == "alive")
        if to not in alive and not anew:
            raise BadInput(
                f"Serf does not show {to} alive, so {role} is not transferred to it",
                hint=f"these nodes are alive: {', '.join(alive)}",
            )
        order = Order(
            Purpose.TRANSFER,
            role,
            self.node,
            self.operations.rng.id(),
            holder=holder,
            term=term,
            retry=retry,
            to=to,
            anew=anew,
            reason=reason,
        )
        return self._run(order, timeout_s)

    def forget(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, retry: bool = False, reason: str = ""
    ) -> Outcome:
        """Remove a vacant `role` from the lists. If the name comes back, its terms continue above these.

        The verdict is FORGOTTEN, VACANT (there is no such role), GUARD (a node holds it), NO_QUORUM or
        UNKNOWN.
        """
        claim = forgetting_claim(self.operations.rng.id())
        order = Order(Purpose.FORGET, role, self.node, claim, retry=retry, reason=reason or "forgotten")
        return self._run(order, timeout_s)

    def who(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, retry: bool = False) -> Outcome:
        """Find out the tenure of `role` from a quorum. The verdict is ANSWER or NO_QUORUM."""
        order = Order(Purpose.QUERY, role, self.node, self.operations.rng.id(), retry=retry)
        return self._run(order, timeout_s)

    def who_is_meant(
        self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, retry: bool = False
    ) -> tuple[str, Outcome]:
        """Like `who`, for the role that a person means; return also the name that the voters know."""
        deadline = deadline_of(timeout_s)
        return self.on_meant_role(
            self.name_of(role, timeout_s=timeout_s),
            lambda name: self.who(name, timeout_s=left(deadline), retry=retry),
            timeout_s=timeout_s,
        )

    def holders(
        self,
        roles: Collection[str] | None = None,
        *,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        retry: bool = False,
    ) -> dict[str, Tenure]:
        """Return the current tenures of these roles, or of every role, in byte order.

        They have the names that the voters know, however a person has typed them. Raises the errors of a
        query.
        """
        deadline = deadline_of(timeout_s)
        found: dict[str, Tenure] = {}
        listed = None
        # Not for few roles: finding out that voters of earlier versions make no lists takes seconds.
        if roles is None or (len(roles) > _FEW_NAMES and self.is_listing_quicker(len(roles))):
            listed = self._query(
                lambda electorate, left_s: self.operations.list_holders(electorate, timeout_s=left_s),
                timeout_s,
            )
        if roles is None:
            found, names = ({}, self.roles(timeout_s=left(deadline))) if listed is None else listed
            for name in names:
                found[name] = self.tenure_of(name, timeout_s=left(deadline), retry=retry)
        for role in roles or ():
            # Other names may mean a role that is listed in another form.
            tenure = listed[0].get(role) if listed and role.isascii() else None
            if tenure is not None and not tenure.is_unused:
                found[role] = tenure
                continue
            name, outcome = self.who_is_meant(role, timeout_s=left(deadline), retry=retry)
            found[name] = answered(name, outcome, self.electorate())
        return dict(sorted(found.items(), key=lambda item: item[0].encode()))

    def is_listing_quicker(self, count: int) -> bool:
        """Whether a list of all roles probably takes less time than questions about `count` of them."""
        few = _LISTED * count
        return count > 1 and self.ledger is not None and len(self.ledger.roles(limit=few + 1)) <= few

    def tenures(
        self,
        role: str,
        *,
        current: Tenure | None = None,
        limit: int = TENURES,
        timeout_s: float = DEFAULT_TIMEOUT_S,
    ) -> list[HistoryEntry]:
        """Return the latest tenures of `role` that a quorum knows to be chosen, newest first.

        This first asks for the current tenure, unless the caller passes it as `current`. `role` must then be
        the name that the voters know.
        Tenures may be missing if voters have forgotten them or were enrolled later; see
        `consensus/history.py`.
        """
        deadline = deadline_of(timeout_s)
        name = role
        if current is None:
            name, outcome = self.who_is_meant(role, timeout_s=timeout_s)
            current = outcome.tenure
        return self._query(
            lambda electorate, left_s: self.operations.list_tenures(
                electorate, name, current=current, limit=limit, timeout_s=left_s
            ),
            left(deadline),
        )

    def ended(self, role: str, node: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> int | None:
        """Return the term in which a command for `role` last ended on `node`.

        0 if none has ended there, and None if its voter does not answer.
        """
        polity = self.electorate(timeout_s=timeout_s).polity
        role = self.name_of(role, timeout_s=timeout_s)
        return self.operations.ask_end(role, node, polity=polity, timeout_s=timeout_s)

    def renew(self, role: str, term: int, lasts_s: int, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> None:
        """Tell a quorum that a command may run for `role` here, in `term`, for `lasts_s` from now on."""
        role = self.name_of(role, timeout_s=timeout_s)
        self._query(
            lambda electorate, left_s: self.operations.renew(
                electorate, role, self.node, term, lasts_s, timeout_s=left_s
            ),
            timeout_s,
        )

    def leases(self, role: str, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> list[Lease]:
        """Return the latest lease of `role` that each voter of a quorum knows."""
        role = self.name_of(role, timeout_s=timeout_s)
        return self._query(
            lambda electorate, left_s: self.operations.leases(electorate, role, timeout_s=left_s), timeout_s
        )

    def _run(
        self, order: Order, timeout_s: float, quorum_func: Callable[[int], int] | None = None
    ) -> Outcome:
        deadline = deadline_of(timeout_s)
        if order.holder is not None:
            order = order._replace(holder=self._node_named(order.holder))
        forgets = order.purpose is Purpose.FORGET
        role = self.name_of(order.role, holder=order.holder, forgets=forgets, timeout_s=timeout_s)
        if order.purpose is Purpose.ELECT and self._elected.get(role, role) != role:
            # Nobody is elected while a node still holds the other form of the name.
            outcome = self.who(role, timeout_s=left(deadline))
            if outcome.tenure is None:
                return outcome
            if outcome.tenure.holder is not None:
                is_own = outcome.tenure.holder == self.node
                return outcome._replace(verdict=Verdict.HELD if is_own else Verdict.LOST)
            role = self._elected[role]
        order = order._replace(role=role, reason=usable_reason(order.reason))
        if order.purpose is Purpose.ELECT:
            self._check_new(role, deadline)
            electorate = self._known_electorate(timeout_s) or self.found(timeout_s=left(deadline))[0]
        else:
            electorate = self.electorate(timeout_s=timeout_s)
        wanted = None if quorum_func is None else _votes_by(quorum_func)
        at_least = 0 if wanted is None else wanted(electorate)
        population = max(roll.n for roll in electorate.rolls)
        if at_least > population:
            raise BadInput(
                f"the quorum function asks for {at_least} of {population} votes",
                hint="it may ask for more votes than the electorate's rule, but not for more than there are",
            )
        outcome = self.operations.run(
            order._replace(at_least=at_least),
            electorate,
            local=None if order.purpose is Purpose.QUERY else self._hint(order.role, electorate),
            timeout_s=left(deadline),
            at_least_of=wanted,
        )
        self._adopt_newer(electorate)
        return outcome

    def _hint(self, role: str, electorate: Electorate) -> Register | None:
        """The register of a role in this node's own ledger, if its voter has entered this record.

        With a register of another epoch, an election would stand on a base that all voters refuse, and end as
        unknown.
        """
        if self.ledger is None:
            return None
        me, register = self.ledger.view(role)
        is_current = (me.polity, me.epoch) == (electorate.polity, electorate.epoch)
        return register if is_current and electorate.node_of(me.voter) == self.node else None


def _votes_by(quorum_func: Callable[[int], int]) -> Callable[[Electorate], int]:
    return lambda electorate: max(quorum_func(roll.n) for roll in electorate.rolls)
