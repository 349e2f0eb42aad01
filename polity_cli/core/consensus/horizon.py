"""Defines the *horizon*, which keeps the terms of unknown roles from starting again at 1.

A horizon is a ballot that stands for one common vacancy, in a term above all terms that such roles have had.
A voter keeps it in its membership register. A membership change sends it with its last record, in the `after`
field of that record's tenure. A voter that enters the record deletes the registers below the horizon.

For every horizon that was ever created or *sent*, this must stay true:

    Each role in use is decided above the horizon, and a quorum of each later voter set has promised at
    least the horizon for each unused role.

Horizons have two sources, each of which establishes that invariant:

- Every group rescue creates one, for the roles that no survivor knows (`rescue.py`). The only voter has that
  horizon from the start, and has decided all known roles above it. Each later rescue raises its term.
- Stored ledgers may have one that was raised to delete *tombstones*, the vacancies of forgotten roles, after
  all other roles had been carried over. Only one voter may have accepted that horizon, so no coordinator can
  rule one out. Coordinators themselves carry tombstones over, and raise no horizon.

Voters and readers maintain the invariant as follows:

- A role that a voter lacks, or for which it has promised less than its horizon, reads as the horizon's
  vacancy (`applied`). That also outbids an old holder that a returning voter remembers.
- For an unused role a voter promises what it has promised in the membership register, even when a late
  announcement names a holder (`acceptor.py`). That register's ballots only grow from one voter set to the
  next.
- A voter refuses a last record with a lower horizon than its own, or with a horizon between its accepted and
  its promised ballot for any role. It accepts any other: it cannot tell a raised horizon from an inherited
  one.
- A horizon confirms nothing about a single role, because the record may have been chosen without it. Readers
  treat its vacancy as settled only if a quorum shows it (`tally.confirmed`), and lists do not count a voter
  with a horizon for a role that it lacks (`listing.py`).

Coordinators maintain it as follows:

- A voter that missed the operation that forgot a role still shows a holder, and so makes no promise for the
  role. Therefore a tombstone is settled only if every new voter has sent its list of roles
  (`may_skip_tombstones`). Otherwise it is decided again, above all horizons. Without this rule two nodes can
  win one term.
- The horizon may be the only trace of a lost or deleted role. So a change passes it on to a quorum of the new
  voters (`NextHorizon`), and the role's terms continue above it.

What users can notice:

- After the first membership change, the first election for an unused name takes two round trips.
- With a horizon, new names start above its term. If two old coordinators left different horizons, the term
  shown for an unused name can fall until a change has merged them. No holder's term repeats.
"""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.consensus.ballot import ID_BYTES, ZERO, Ballot
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.tenure import NO_CLAIM, VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList


def at(number: int, term: int) -> Ballot:
    """Return the horizon at the start of round `number`, whose vacancy has this term."""
    return Ballot(number, term.to_bytes(ID_BYTES, "big"))


def term_of(horizon: Ballot) -> int:
    return int.from_bytes(horizon.proposer, "big")


def merged(one: Ballot, other: Ballot) -> Ballot:
    """Return the lowest horizon that covers the roles of both horizons."""
    if ZERO in (one, other):
        return max(one, other)
    return at(max(one.round, other.round), max(term_of(one), term_of(other)))


def vacancy(horizon: Ballot) -> Tenure:
    return VACANT if horizon == ZERO else Tenure(term_of(horizon), None, NO_CLAIM)


def accepted(voter_list: Register) -> Ballot:
    """Return the horizon that a voter has accepted, from its membership register."""
    return max(voter_list.confirmed_ballot, unpacked(voter_list.tenure.after))


def entered(voter_list: Register) -> Register:
    """Return the membership register after the voter has entered the record that carried the horizon."""
    horizon = accepted(voter_list)
    return voter_list._replace(confirmed_ballot=horizon, confirmed=vacancy(horizon))


def applied(register: Register | None, confirmed: Ballot, accepted: Ballot) -> Register:
    """Return the register of a role with these horizons applied.

    `register` is None if the voter does not know the role.
    """
    if register is None:
        register = Register(confirmed, confirmed, vacancy(confirmed), confirmed, vacancy(confirmed))
    if register.promised >= accepted:
        return register
    return register._replace(promised=accepted, accepted=accepted, tenure=vacancy(accepted))


def packed(horizon: Ballot) -> bytes:
    """Encode a horizon for the `after` field of the tenure that proposes a record."""
    return b"" if horizon == ZERO else horizon.round.to_bytes(ID_BYTES, "big") + horizon.proposer


def unpacked(after: bytes) -> Ballot:
    """Decode the result of `packed`. Voters refuse an `after` field of any other length."""
    return Ballot(int.from_bytes(after[:ID_BYTES], "big"), after[ID_BYTES:])


def may_skip_tombstones(joint: VoterList, listing: Collection[bytes]) -> bool:
    """Return whether these voters' lists suffice to show that a tombstone is settled in the joint epoch."""
    return joint.goal.count(listing) == joint.goal.n


class NextHorizon(NamedTuple):
    """The horizon that a membership change passes on to the new voters.

    `ballot` covers the horizons of all voters that replied to a prepare. `unheard` are the old voters whose
    lists were used, and that have not shown their horizons since: they do not list what they have deleted.
    """

    ballot: Ballot = ZERO
    unheard: frozenset[bytes] = frozenset()

    @property
    def exists(self) -> bool:
        return self.ballot != ZERO

    def before_lists(self) -> NextHorizon:
        return self._replace(unheard=frozenset())

    def after_lists(self, voter_list: VoterList, listing: Collection[bytes]) -> NextHorizon:
        """Wait for the horizons of the old voters among those whose lists are used."""
        if not voter_list.is_joint or voter_list.epoch == 2:  # before the first change nothing was deleted
            return self
        return self._replace(unheard=self.unheard | {v for v in listing if voter_list.current.node_of(v)})

    def after_prepare(self, state: State) -> NextHorizon:
        """Merge the horizon in a reply to a prepare, whether or not the voter has promised."""
        return NextHorizon(merged(self.ballot, state.confirmed_ballot), self.unheard - {state.voter})

    def sent_in(self, voter_list: VoterList) -> Ballot:
        """Return the horizon to send with the next record. Only the final record of a change carries one."""
        return self.ballot if voter_list.is_joint else ZERO

    def is_shown_by(self, state: State, voter_list: VoterList) -> bool:
        """Return whether this voter's acceptance counts, which requires that it has stored the horizon."""
        return state.confirmed_ballot >= self.sent_in(voter_list)

    def needs_new_lists(self, voter_list: VoterList) -> bool:
        """Return whether another prepare may not be enough after a back-off.

        A voter refuses the horizon until the roles for which it has a promise without an acceptance are
        carried over. And the list of a voter that does not show its horizon is useless.
        """
        return voter_list.is_joint and (self.exists or bool(self.unheard))
