"""Other roles in each ledger of a crowded case, with names so long that Serf has no room for all of them.

They come before the role of the case. So Serf lists that role only on the second page, and cuts it from the
answers to messages about its group; the direct way carries all at once.

Nobody but coordinators asks for these roles, and their registers are no part of a state: a voter agrees to
whatever it is asked about them.
"""

from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, MAX_ROLE_BYTES, VACANT

_BALLOT = Ballot(0, b"a crowd.")
_SETTLED = Register(_BALLOT, _BALLOT, VACANT.filled_by("n" * MAX_NODE_BYTES, b"elected!"))
_OPEN = _SETTLED._replace(promised=Ballot(0, b"a later."))

REGISTERS = {
    letter * MAX_ROLE_BYTES: register
    for letter, register in (("a", _OPEN), ("b", _OPEN), ("c", _SETTLED), ("d", _SETTLED))
}
"""The first two must be carried over, in one group with the role of the case."""
