"""Defines the messages between nodes: queries, their replies, and the announcement of a decision.

Each query carries the id of its attempt, and every reply repeats that id, so that replies to other attempts
can be ignored. A query about a role names its cluster and epoch. A `State` is what the voter's ledger durably
holds *after* the query was handled. The `serial` of a reply grows with each change of the ledger; see
`rollback.py`.
"""

from typing import NamedTuple

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.tenure import VACANT, Tenure

NO_POLITY = b""
MAX_SERIAL = 2**63 - 2


class Read(NamedTuple):
    attempt: bytes
    polity: bytes
    epoch: int
    role: str


class Prepare(NamedTuple):
    attempt: bytes
    polity: bytes
    epoch: int
    role: str
    ballot: Ballot


class Accept(NamedTuple):
    attempt: bytes
    polity: bytes
    epoch: int
    role: str
    ballot: Ballot
    tenure: Tenure
    reason: str = ""
    """A free-text comment. Voters store it with the tenure, and the rules ignore it."""


class PrepareMany(NamedTuple):
    """A prepare for each of these roles, at one ballot."""

    attempt: bytes
    polity: bytes
    epoch: int
    ballot: Ballot
    roles: tuple[str, ...]

    @property
    def parts(self) -> tuple[Prepare, ...]:
        head = (self.attempt, self.polity, self.epoch)
        return tuple(Prepare(*head, role, self.ballot) for role in self.roles)


class AcceptMany(NamedTuple):
    """An accept for each of these roles, at one ballot."""

    attempt: bytes
    polity: bytes
    epoch: int
    ballot: Ballot
    tenures: tuple[tuple[str, Tenure], ...]

    @property
    def parts(self) -> tuple[Accept, ...]:
        head = (self.attempt, self.polity, self.epoch)
        return tuple(Accept(*head, role, self.ballot, tenure) for role, tenure in self.tenures)


class Stand(NamedTuple):
    """Asks for a vote for `tenure` in the fast round after `base`, and for a promise of `ballot`.

    `vacancy` is the tenure that was accepted at `base`.
    """

    attempt: bytes
    polity: bytes
    epoch: int
    role: str
    base: Ballot
    vacancy: Tenure
    tenure: Tenure
    ballot: Ballot
    reason: str = ""


class Announce(NamedTuple):
    """A Serf user event: `tenure` is chosen at `ballot`. It is sent only if that is certain."""

    polity: bytes
    epoch: int
    role: str
    ballot: Ballot
    tenure: Tenure


class Offer(NamedTuple):
    """A page of a membership record. `chosen` is set only if the record is known to be chosen."""

    attempt: bytes
    digest: bytes
    page: int
    pages: int
    data: bytes
    chosen: bool


class Delta(NamedTuple):
    """A record, as its difference from the record with the digest `base`; see `wire/voter_list_delta.py`."""

    attempt: bytes
    base: bytes
    digest: bytes
    data: bytes
    chosen: bool


class Fetch(NamedTuple):
    """Asks for a page of the record with this digest, or of the entered record if the digest is empty."""

    attempt: bytes
    digest: bytes
    page: int


class ListRoles(NamedTuple):
    """Asks for the roles of which a voter has any trace, in order of name, starting after `after`."""

    attempt: bytes
    polity: bytes
    epoch: int
    after: str


class ListRegisters(NamedTuple):
    """Asks for the registers of all roles after `after`, in byte order: as many as fit into the reply."""

    attempt: bytes
    polity: bytes
    epoch: int
    after: str


class ListBallots(NamedTuple):
    """Asks for the ballots of all roles after `after`, in byte order: as many as fit into the reply."""

    attempt: bytes
    polity: bytes
    epoch: int
    after: str


class ListTenures(NamedTuple):
    """Asks for the tenures of a role that a voter has seen, newest first, with terms below `before`."""

    attempt: bytes
    polity: bytes
    epoch: int
    role: str
    before: int


class AskEnd(NamedTuple):
    """Asks the voter on `node` for the last term in which a command for the role ended on that node."""

    attempt: bytes
    node: str
    role: str


class Renew(NamedTuple):
    """Asks for a lease: a command may run for the role on `node`, in `term`, for `lasts_s` from now on.

    If `role` is the membership register, the lease covers commands of all roles; see `lease_list.py`.
    """

    attempt: bytes
    polity: bytes
    epoch: int
    role: str
    node: str
    term: int
    lasts_s: int


class AskLease(NamedTuple):
    """Asks for the latest lease of the role that a voter knows."""

    attempt: bytes
    polity: bytes
    epoch: int
    role: str


class RunningLease(NamedTuple):
    """A lease that expires in `left_ms`; see `lease_list.py`."""

    role: str
    node: str
    term: int
    left_ms: int


class ListLeases(NamedTuple):
    """Asks for all running leases that a voter knows."""

    attempt: bytes
    polity: bytes
    epoch: int


class RenewMany(NamedTuple):
    """A `Renew` for each of these leases."""

    attempt: bytes
    polity: bytes
    epoch: int
    leases: tuple[RunningLease, ...]


class Beat(NamedTuple):
    """A heartbeat, which asks a `polity agent` to renew leases in memory (`voter/heartbeats.py`).

    The `left_ms` of each lease is its full duration.
    """

    attempt: bytes
    polity: bytes
    epoch: int
    leases: tuple[RunningLease, ...]


MAX_LEASES_PER_HEARTBEAT = 500
"""The decoder refuses arrays of more than 512 short entries."""
MAX_HEARTBEAT_LEASE_S = 60
"""Longer leases are renewed on disk, because they would extend the bound that all roles share."""


class AskQueue(NamedTuple):
    """Asks for the queue of the role's standbys."""

    attempt: bytes
    polity: bytes
    role: str


class AskExcerpt(NamedTuple):
    """Like `AskQueue`, for the waiter with this place in a long queue."""

    attempt: bytes
    polity: bytes
    role: str
    place: Place


class Register(NamedTuple):
    """What a voter stores for a role. `promised` is never below `accepted`."""

    promised: Ballot = ZERO
    accepted: Ballot = ZERO
    tenure: Tenure = VACANT
    confirmed_ballot: Ballot = ZERO
    confirmed: Tenure = VACANT


class Leased(NamedTuple):
    """The lease with the highest term that a voter knows for a role; `node` is None if there is none.

    The lease expires in `left_s`. Leases of earlier epochs that were passed to new voters without their roles
    expire within `older_s`. Both are whole seconds, rounded up.
    """

    node: str | None = None
    term: int = 0
    left_s: int = 0
    older_s: int = 0


class State(NamedTuple):
    """The reply to read, prepare, accept and stand."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    promised: Ballot
    accepted: Ballot
    tenure: Tenure
    confirmed_ballot: Ballot
    confirmed: Tenure
    serial: int = 0


class Refusal(NamedTuple):
    """The voter refuses the query for one of the reasons below, and names the record that it has entered."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    digest: bytes
    reason: int
    serial: int = 0


NOT_BOOTSTRAPPED, BOOTSTRAPPED, OTHER_POLITY, OLD_EPOCH, BEHIND, NO_RECORD, UNUSABLE, ROLLED_BACK = range(
    1, 9
)

REASONS = {
    NOT_BOOTSTRAPPED: "belongs to no polity yet",
    BOOTSTRAPPED: "belongs to a polity already",  # and the query is part of a bootstrap
    OTHER_POLITY: "belongs to another polity",
    OLD_EPOCH: "has a newer voter list",
    BEHIND: "does not have this voter list yet",
    NO_RECORD: "does not hold the record",  # that the query asks it to accept
    UNUSABLE: "finds that the message breaks the rules",  # for example by a ballot that is far too high
    ROLLED_BACK: "knows that its ledger was rolled back",
}


class Page(NamedTuple):
    """The reply to `Fetch`. `pages` is 0 if the voter does not hold the record."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    digest: bytes
    page: int
    pages: int
    data: bytes
    serial: int = 0


class Holding(NamedTuple):
    """The reply to `Offer` and `Delta`.

    `digest` names the record that the voter has entered. `complete` means that the voter has stored all of
    the offered record.
    """

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    digest: bytes
    complete: bool
    serial: int = 0


class RoleList(NamedTuple):
    """The reply to `ListRoles`. With `more`, the list continues after its last name.

    All leases that the voter knows, of all roles, expire within `leased_s`.
    """

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    roles: tuple[str, ...]
    more: bool
    leased_s: int = 0
    serial: int = 0


class RegisterList(NamedTuple):
    """The reply to `ListRegisters`, `PrepareMany` and `AcceptMany`.

    `more` means that some registers did not fit.
    """

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    registers: tuple[tuple[str, Register], ...]
    more: bool
    serial: int = 0


class RoleBallots(NamedTuple):
    """The newest ballots of a role in a voter's ledger.

    `forgotten` is the term of its vacancy if the role was forgotten, otherwise 0.
    """

    role: str
    promised: Ballot
    accepted: Ballot
    forgotten: int = 0


class BallotList(NamedTuple):
    """The reply to `ListBallots`. `more` means that some roles did not fit.

    `promised` is what the voter has promised in the membership register. All leases that the voter knows
    expire within `leased_s`.
    """

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    roles: tuple[RoleBallots, ...]
    more: bool
    promised: Ballot = ZERO
    leased_s: int = 0
    serial: int = 0


class TenureList(NamedTuple):
    """The reply to `ListTenures`. `more` means that there are more tenures with lower terms."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    seen: tuple[HistoryEntry, ...]
    more: bool
    serial: int = 0


class RunEnd(NamedTuple):
    """The reply to `AskEnd`. The term is 0 if the voter knows of no command that ended there."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    term: int
    serial: int = 0


class Lease(NamedTuple):
    """The reply to `Renew`, `RenewMany` and `AskLease`, with the fields of `Leased`.

    A reply to `RenewMany` describes the lease of VOTER_LIST.
    """

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    node: str | None
    term: int
    left_s: int
    older_s: int
    serial: int = 0


class LeaseList(NamedTuple):
    """The reply to `ListLeases`. It covers all leases that the voter knows, even if not all of them fit."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    leases: tuple[RunningLease, ...]
    serial: int = 0


class BeatReply(NamedTuple):
    """The reply to `Beat`. `kept` has a byte for each lease, which is 1 if the voter has kept it."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    kept: bytes
    serial: int = 0


class Queue(NamedTuple):
    """The reply to `AskQueue`. If not all places fit, it has the first ones."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    queue: RoleQueue
    serial: int = 0


class Excerpt(NamedTuple):
    """The reply to `AskExcerpt`: the results of `RoleQueue.excerpt`."""

    attempt: bytes
    voter: bytes
    polity: bytes
    epoch: int
    queue: RoleQueue
    skipped: int
    serial: int = 0


RoleQuery = Read | Prepare | Accept | Stand
ManyQuery = PrepareMany | AcceptMany
ListQuery = ListRoles | ListRegisters | ListBallots | ListTenures | ListLeases
LeaseQuery = Renew | RenewMany | AskLease
QueueQuery = AskQueue | AskExcerpt
Query = RoleQuery | ManyQuery | Offer | Delta | Fetch | ListQuery | AskEnd | LeaseQuery | QueueQuery
Message = Query | Announce | Beat
Reply = (
    State
    | Refusal
    | Page
    | Holding
    | RoleList
    | RegisterList
    | BallotList
    | TenureList
    | RunEnd
    | Lease
    | LeaseList
    | BeatReply
    | Queue
    | Excerpt
)
