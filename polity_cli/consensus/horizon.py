"""The horizon: one ballot that represents all forgotten roles, so that voters need not store each of them.

Forgetting a role leaves a vacancy that is marked as forgotten (`Tenure.forgotten`), and lists omit such
roles. The next change of the electorate does not carry these vacancies over. Instead it raises the *horizon*,
a ballot. For two kinds of roles, a voter acts as if it had accepted one common vacancy at the horizon:

- Roles that the voter does not know. The term of the vacancy is above the terms of all forgotten roles, so no
  term is issued twice if a name is used again.
- Roles for which the voter has promised only ballots below the horizon. When the change is complete, the
  voter deletes their registers.

Raising the horizon is therefore an accept for all these roles at once, and it obeys the rules for an accept:

- *Nothing can be decided below the horizon any more.* A voter's promise for the electorate also holds for
  every unused role. When quorums of the old and of the new voters listed the roles, they had promised a
  ballot above the horizon, and the horizon is above all their promises for the forgotten roles. A role counts
  as forgotten only if none of these voters lists it as in use, because such a voter would not apply the
  electorate's promise to the role.
- *The horizon overwrites no decision.* The old and the new voters have first decided every other role at a
  ballot above the horizon.
- *No voter breaks a promise.* A voter refuses a horizon that lies between its accepted and its promised
  ballot for any role.

Quorums of the old and of the new voters accept the horizon together with the record that completes the
change, in the `after` field of that record's tenure. So every later quorum has a voter that knows the
horizon, and the horizon outbids whatever an absent voter still stores of forgotten roles. Once the record is
entered, the electorate's register shows the horizon as its confirmed ballot. Voters of earlier versions show
no horizon, and do not count as having accepted it.

A coordinator may die when only one voter has accepted its horizon, and a rival may then complete the change
with a lower horizon, or with none. That one voter keeps the higher horizon, and deletes the roles below it.
So for every horizon that was ever sent, every role and every later electorate, a quorum must have promised at
least that horizon for the role. Therefore:

- The new voters also list and promise, and voters keep their promises after the change.
- A later coordinator learns the horizon of each old voter whose list it uses. That horizon may be the only
  trace of a forgotten role that these voters still have.
- A later change that does not drop a forgotten role carries the role over, even if the role is settled. That
  passes the promise on to the next voters.

A horizon confirms nothing about a single role: a voter may have accepted a higher ballot for the role before
it accepted the horizon, and the record may have been chosen without this horizon. So a reader treats the
vacancy at a horizon as settled only if a quorum shows that vacancy as accepted (`tally.confirmed`).
"""

from polity_cli.consensus.ballot import ID_BYTES, ZERO, Ballot
from polity_cli.consensus.messages import Register
from polity_cli.consensus.tenure import VACANT, Tenure

NO_CLAIM = bytes(ID_BYTES)
"""The claim of the vacancy at the horizon, which no operation made."""


def at(number: int, term: int) -> Ballot:
    """The horizon at the start of round `number`, whose vacancy has this term."""
    return Ballot(number, term.to_bytes(ID_BYTES, "big"))


def term_of(horizon: Ballot) -> int:
    return int.from_bytes(horizon.proposer, "big")


def merged(one: Ballot, other: Ballot) -> Ballot:
    """The lowest horizon that covers the roles of both horizons."""
    if ZERO in (one, other):
        return max(one, other)
    return at(max(one.round, other.round), max(term_of(one), term_of(other)))


def vacancy(horizon: Ballot) -> Tenure:
    return VACANT if horizon == ZERO else Tenure(term_of(horizon), None, NO_CLAIM)


def accepted(electorate: Register) -> Ballot:
    """The horizon that a voter has accepted, from its register of the electorate."""
    return max(electorate.confirmed_ballot, unpacked(electorate.tenure.after))


def entered(electorate: Register) -> Register:
    """The electorate's register after the voter has entered the record that came with the horizon."""
    horizon = accepted(electorate)
    return electorate._replace(confirmed_ballot=horizon, confirmed=vacancy(horizon))


def applied(register: Register | None, confirmed: Ballot, accepted: Ballot) -> Register:
    """The register of a role with these horizons applied. None is a role that the voter does not know."""
    if register is None:
        register = Register(confirmed, confirmed, vacancy(confirmed), confirmed, vacancy(confirmed))
    if register.promised >= accepted:
        return register
    return register._replace(promised=accepted, accepted=accepted, tenure=vacancy(accepted))


def packed(horizon: Ballot) -> bytes:
    """Encode a horizon for the `after` field of the tenure that proposes a record."""
    return b"" if horizon == ZERO else horizon.round.to_bytes(ID_BYTES, "big") + horizon.proposer


def unpacked(after: bytes) -> Ballot:
    """The inverse of `packed`. Voters refuse an `after` field of any other length."""
    return Ballot(int.from_bytes(after[:ID_BYTES], "big"), after[ID_BYTES:]) if after else ZERO
