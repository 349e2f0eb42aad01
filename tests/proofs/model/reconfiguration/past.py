"""What happened to a forgotten role before a case begins.

The node n7 held it in term 1, a recall made it vacant, and it was forgotten in term 4. The old voters know
that, and the new ones know nothing of it. Only voter 2, old or new, still knows n7 as the holder.

Cases with `ledgers` say instead what each voter has, by a letter for each:

    T  the tombstone
    U  the holder n7
    H  a horizon that no other voter has accepted, below which it has deleted the role
    -  nothing

The old voters have promised more than that horizon for the voter list, and the new ones nothing. The first
ballot of such a case is below the horizon, and the others are above all promises.

In the other cases, where an old coordinator raises the horizon, another role was forgotten later. Then the
old voters accepted the joint record, and the new ones promised the horizon. The first ballot of the case is
below all that, so that it is below the horizon too. The second is between the two, and further ones are above
them.
"""

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import FORGOTTEN, VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec

OTHER = "another"
BETWEEN = 10
"""The rounds of the case are this and its multiples."""
ABOVE = 30
"""The same for a role that no voter knows: they would promise no lower ballot for it."""
BELOW_HORIZON = 20
"""The same for cases with `ledgers`."""
HORIZON = horizon.at(22, 6)
JOINT = Ballot(25, b"the past")

HELD = VACANT.filled_by("n7", b"elected!")
RECALLED = HELD.emptied(b"recalled")
GONE = RECALLED.forgotten(FORGOTTEN + b"past")
CHOSEN = [(Ballot(at, b"the past"), tenure) for at, tenure in enumerate((HELD, RECALLED, GONE), start=1)]
OTHER_GONE = Register(Ballot(14, b"the past"), Ballot(14, b"the past"), GONE)
PROMISED = Register(Ballot(15, b"promised"))
"""The register of the voter list that a new voter has."""


def register_of(number: int, *, is_gone: bool, is_new: bool) -> Register:
    """The register of the role that this voter has; `is_gone` says that the role was forgotten."""
    if is_gone and is_new and number != 2:
        return Register()
    ballot, tenure = CHOSEN[-1 if is_gone and number != 2 else 0]
    return Register(ballot, ballot, tenure)


def by_letter(letter: str, joint: VoterList, *, is_new: bool) -> tuple[Register, Register]:
    """The registers of the voter list and of the role that a voter of a case with `ledgers` stores."""
    # `Voters` gives another forgotten role to each voter whose promise is JOINT.
    voter_list = Register() if is_new else accepted(joint, JOINT._replace(proposer=b"a change"))
    if letter == "H":
        voter_list = voter_list._replace(confirmed_ballot=HORIZON, confirmed=horizon.vacancy(HORIZON))
    if letter not in "TU":
        return voter_list, Register()
    ballot, tenure = CHOSEN[-1 if letter == "T" else 0]
    return voter_list, Register(ballot, ballot, tenure)


def accepted(joint: VoterList, ballot: Ballot = JOINT) -> Register:
    """The register of the voter list in which the joint record was accepted."""
    digest = voter_list_codec.digest(voter_list_codec.encode_record(joint))
    return Register(ballot, ballot, Tenure(joint.epoch, digest.hex(), b"a change"))
