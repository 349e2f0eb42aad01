"""Stores a mirror's *mark*, the record of which replicas are up to date, in a reserved role.

- The role is named after the DRBD resource, with the prefix of work locks, so no version lets a user list,
  recall or forget it.
- Its holder identifies a disk rather than a node, so a drain ignores it and a new disk does not inherit it.
- It never becomes vacant, because only a transfer can be made conditional on a term.
- Its claim has a known prefix. `polity voters rescue` replaces the claim, which makes the mark unknown.
"""

from itertools import takewhile
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.errors import Busy
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.storage.mirror.rules import Current
from polity_cli.system.clock import Deadline

_BOTH = "(both)"
_BY_RULE = b"\xa7mir"
_BY_OPERATOR = b"\xa7los"
_AS_QUESTION = b"\xa7ask"
_PREFIXES = {Current.ACCEPTED: _BY_OPERATOR, Current.QUESTIONED: _AS_QUESTION}
REASONS = {
    Current.BOTH: "both copies are current",
    Current.QUESTIONED: "the secondary has caught up",
    Current.OWN: "the other copy falls behind",
    Current.ACCEPTED: "a person has accepted the loss",
}


class Copy(NamedTuple):
    """A disk in a node. `disk_id` comes from `identity.py`, and is empty if it is unknown."""

    node: str
    disk_id: str

    @property
    def holder(self) -> str:
        return f"{self.disk_id}@{self.node}".encode()[:MAX_NODE_BYTES].decode(errors="ignore").strip()


class Mark(NamedTuple):
    name: str
    tenure: Tenure

    @property
    def is_known(self) -> bool:
        return self.tenure.claim.startswith((_BY_RULE, _BY_OPERATOR, _AS_QUESTION))

    @property
    def node(self) -> str:
        """The node with the only current copy, or ""."""
        return str(self.tenure.holder).partition("@")[2] if self.is_known else ""

    @property
    def disk_id(self) -> str:
        """The ID of the disk with the only current copy, or ""."""
        return str(self.tenure.holder).partition("@")[0] if self.node else ""

    def seen_by(self, copy: Copy) -> Current:
        """Return which replicas are up to date, from the point of view of this copy."""
        if not self.is_known:
            return Current.UNKNOWN
        if self.tenure.holder == _BOTH:
            return Current.QUESTIONED if self.tenure.claim.startswith(_AS_QUESTION) else Current.BOTH
        # A long node name is truncated in the mark, so compare the holders rather than the names.
        if self.tenure.holder != Copy(copy.node, self.disk_id).holder:
            return Current.OTHER
        if not copy.disk_id or copy.disk_id != self.disk_id:
            return Current.UNCONFIRMED
        return Current.ACCEPTED if self.tenure.claim.startswith(_BY_OPERATOR) else Current.OWN


def read(session: Session, resource: str) -> Mark:
    """Read the mark of a DRBD resource from a quorum. Raises PolityError."""
    name = lock_of(f" mirror {resource}")  # no user's role name can start with a space
    return Mark(name, session.tenure_of(name, deadline=Deadline(QUERY_TIMEOUT_S)))


def write(session: Session, mark: Mark, value: Current, copy: Copy) -> Mark:
    """Write `value` as a new term of the mark. Raises PolityError if the mark changed since it was read."""
    holder = _BOTH if value in (Current.BOTH, Current.QUESTIONED) else copy.holder
    prefix = _PREFIXES.get(value, _BY_RULE)
    reason = REASONS[value]
    deadline = Deadline(QUERY_TIMEOUT_S)
    with session.changing_work_locks():
        if mark.tenure.is_vacant:
            outcome = session.elect(mark.name, as_node=holder, mark=prefix, reason=reason, deadline=deadline)
        else:
            term = mark.tenure.term
            outcome = session.transfer(
                mark.name, holder, term=term, anew=True, mark=prefix, reason=reason, deadline=deadline
            )
    if outcome.tenure is None or outcome.verdict not in (Verdict.WON, Verdict.TRANSFERRED):
        raise Busy(f"the voters have not confirmed that {reason}", hint="try again")
    return Mark(mark.name, outcome.tenure)


def since(session: Session, mark: Mark) -> int:
    """Return the Unix time since which the mark names one copy, or 0 if there is none. Raises PolityError."""
    if not mark.node:
        return 0
    log = session.tenures(mark.name, current=mark.tenure, deadline=Deadline(QUERY_TIMEOUT_S))
    unbroken = takewhile(lambda entry: entry.holder == mark.tenure.holder, log)
    return min((entry.at for entry in unbroken if entry.at), default=0)
