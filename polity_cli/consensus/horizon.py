"""The horizon: one ballot that stands for all forgotten roles, so that voters need not remember each of them.

Forgetting a role leaves a vacancy that says so (`Tenure.forgotten`), and lists leave such roles out. The next
change of the electorate does not carry these vacancies over. Instead it raises the *horizon*, a ballot.
Voters act as if they had accepted one and the same vacancy at the horizon for two kinds of roles:

- Roles that the voter does not know. The term of the vacancy is above the terms of all forgotten roles, so no
  term is given out twice if a name comes back.
- Roles for which the voter has promised only ballots below the horizon. When the change is over, the voter
  deletes their registers.

Raising the horizon is therefore an accept for all these roles at once, and it keeps the rules for an accept:

- *Nothing can be decided below the horizon any more.* A voter promises for each role that nobody uses what it
  has promised for the electorate. Quorums of the old and of the new voters had promised more than the horizon
  when they listed the roles, and the horizon is above all their promises for the forgotten ones. A role is
  forgotten only if none of them lists it as in use, since that voter would not keep the promise for it.
- *It overwrites no decision.* Every other role was first decided by the old and the new voters above it.
- *No voter breaks a promise.* It refuses a horizon between what it promised and what it accepted for a role.

Quorums of the old and the new voters accept the horizon together with the record that ends the change, in the
`after` of its tenure. So each later quorum has a voter that knows the horizon, and it outbids what a voter
that was away still remembers of forgotten roles. Once the record is entered, the register of the electorate
shows the horizon as its confirmed ballot. Voters of earlier versions show none, and do not count as having
accepted it.

A coordinator may die when only one voter has accepted its horizon, and a rival may end the change with a
lower one, or none. That voter keeps the horizon, and deletes the roles below it. So this must hold for each
horizon that was ever sent, each role and each later electorate: a quorum has promised the horizon or more for
the role. Therefore:

- The new voters list and promise too, and voters keep their promises after the change.
- A later coordinator learns the horizon of each old voter whose list it uses. That horizon may be all that
  these lists have left of a forgotten role.
- A later change that does not leave a forgotten role behind carries it over, even if it is settled. That
  passes the promise on to the next voters.

A horizon confirms nothing for a single role. A voter may have accepted a higher ballot for the role before
the horizon, and the record may have been chosen without this horizon. So a reader takes the vacancy at a
horizon for settled only if a quorum shows it as accepted (`tally.confirmed`).
"""

from polity_cli.consensus.ballot import ID_BYTES, ZERO, Ballot
from polity_cli.consensus.messages import Register
from polity_cli.consensus.tenure import VACANT, Tenure

NO_CLAIM = bytes(ID_BYTES)
"""No operation made the vacancy at the horizon."""


def at(number: int, term: int) -> Ballot:
    """The horizon above which ballots begin with this round, and whose vacancy has this term."""
    return Ballot(number, term.to_bytes(ID_BYTES, "big"))


def term_of(horizon: Ballot) -> int:
    return int.from_bytes(horizon.proposer, "big")


def merged(one: Ballot, other: Ballot) -> Ballot:
    """The lowest horizon that is enough for what both stand for."""
    if ZERO in (one, other):
        return max(one, other)
    return at(max(one.round, other.round), max(term_of(one), term_of(other)))


def vacancy(horizon: Ballot) -> Tenure:
    return VACANT if horizon == ZERO else Tenure(term_of(horizon), None, NO_CLAIM)


def accepted(electorate: Register) -> Ballot:
    """The horizon that a voter has accepted, from its register of the electorate."""
    return max(electorate.confirmed_ballot, unpacked(electorate.tenure.after))


def entered(electorate: Register) -> Register:
    """The register of the electorate once the record is entered with which the horizon was accepted."""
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
    """The horizon in the `after` of the tenure by which a record is accepted."""
    return b"" if horizon == ZERO else horizon.round.to_bytes(ID_BYTES, "big") + horizon.proposer


def unpacked(after: bytes) -> Ballot:
    """The horizon in the `after` of such a tenure. Voters refuse it if it is of no such length."""
    return Ballot(int.from_bytes(after[:ID_BYTES], "big"), after[ID_BYTES:]) if after else ZERO
