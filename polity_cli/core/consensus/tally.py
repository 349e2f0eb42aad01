"""Counts votes, and determines what the replies to one attempt prove.

Each function takes the newest state of each voter, all in reply to the same attempt, and returns only what
these states make certain. If nothing is certain, the function returns None or False. A voter that has not
replied may have voted for anything.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.acceptor import is_no
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Accept, Prepare, Register, RoleList, RoleQuery, Stand, State
from polity_cli.core.consensus.recovery import recover
from polity_cli.core.consensus.tenure import NO_CLAIM, Tenure
from polity_cli.core.consensus.voter_list import VoterList

type States = Mapping[bytes, State]


class Chosen(NamedTuple):
    """A tenure that is known to be chosen, and its ballot."""

    ballot: Ballot
    tenure: Tenure


def select(states: States, test: Callable[[State], bool]) -> frozenset[bytes]:
    """Return the voters whose state passes the test."""
    return frozenset(voter for voter, state in states.items() if test(state))


def newer(first: State, second: State) -> State:
    """Return the later of two states of one voter. Within an epoch a voter's ballots only grow."""

    def age(state: State) -> tuple[Ballot, Ballot, Ballot]:
        return state.promised, state.accepted, state.confirmed_ballot

    return max(first, second, key=age)


def confirmed(states: Iterable[State | Register]) -> Chosen | None:
    """Return the newest tenure that one of these voters knows to be chosen.

    Returns None if that is a horizon's vacancy.
    """
    newest = max(states, key=lambda s: s.confirmed_ballot)
    return None if newest.confirmed.claim == NO_CLAIM else Chosen(newest.confirmed_ballot, newest.confirmed)


def settled(states: Mapping[bytes, State | Register], voter_list: VoterList) -> Chosen | None:
    """Return the role's tenure at some instant after the reads were sent, or None if it is not known.

    The tenure is known if a quorum accepted the same ballot (a fast quorum, if the ballot is fast), or if the
    tenure is confirmed and a quorum has accepted nothing newer. No newer tenure can have been chosen before
    the reads were sent: its quorum would share a voter with the replying quorum, and that voter would have
    shown the newer tenure.

    These shortcuts are wrong: the highest accepted tenure (it may never be chosen), q votes at a fast ballot
    (they may lose to a recovery), one tenure at different ballots, and a confirmed tenure regardless of newer
    acceptances.
    """
    chosen = []
    newest = confirmed(states.values())
    if newest and voter_list.is_quorum({v for v, s in states.items() if s.accepted <= newest.ballot}):
        chosen.append(newest)
    for accepted in {Chosen(s.accepted, s.tenure) for s in states.values()}:
        same = frozenset(v for v, s in states.items() if (s.accepted, s.tenure) == accepted)
        is_enough = voter_list.is_fast_quorum if accepted.ballot.is_fast else voter_list.is_quorum
        if is_enough(same):
            chosen.append(accepted)
    return max(chosen, key=lambda c: c.ballot, default=None)


def unanimous(quorum: Sequence[Register]) -> Tenure | None:
    """Return the settled tenure if a quorum has accepted the same ballot, as is usual, or else None."""
    first = quorum[0]
    for other in quorum:
        if other.accepted != first.accepted or other.confirmed_ballot > first.accepted:
            return None
    if first.confirmed_ballot == first.accepted:
        return first.confirmed  # this voter's own fast vote may have been for a loser
    return None if first.accepted.is_fast else first.tenure


def votes(states: States, base: Ballot, tenure: Tenure) -> frozenset[bytes]:
    """Return the voters that voted YES: they accepted this tenure in the fast round after `base`."""
    return select(states, lambda s: s.accepted == base.fast and s.tenure == tenure)


def most_votes(states: States, base: Ballot) -> frozenset[bytes]:
    """Return the voters of the tenure that has the most votes in the fast round after `base`."""
    voted = {s.tenure for s in states.values() if s.accepted == base.fast}
    return max((votes(states, base, tenure) for tenure in voted), key=len, default=frozenset())


def noes(states: States, base: Ballot, ballot: Ballot) -> frozenset[bytes]:
    """Return the voters that replied NO: they know a holder confirmed between `base` and `ballot`."""
    return select(states, lambda s: is_no(s, base, ballot))


def promises(states: States, ballot: Ballot) -> frozenset[bytes]:
    """Return the voters whose promise is exactly this ballot."""
    return select(states, lambda s: s.promised == ballot)


def acceptances(states: States, ballot: Ballot) -> frozenset[bytes]:
    """Return the voters that accepted at exactly this ballot."""
    return select(states, lambda s: s.accepted == ballot)


def is_void(states: States, voter_list: VoterList, ballot: Ballot, tenure: Tenure) -> bool:
    """Return whether the tenure of a stand that sent no accept can no longer be chosen or recovered.

    More than 2n - q - f voters have promised the stand's ballot without voting for the tenure, so they never
    will vote for it. That leaves fewer than f + q - n votes. Even with n - q voters unseen, a recovery cannot
    count f votes.
    """
    if voter_list.is_joint:
        return False
    voter_set = voter_list.current
    lost = select(states, lambda s: s.promised == ballot and s.tenure != tenure)
    return voter_set.count(lost) > 2 * voter_set.n - voter_set.q - voter_set.f


def current_of(states: Mapping[bytes, State | Register], voter_list: VoterList, ballot: Ballot) -> Tenure:
    """Return the current tenure, recovered from a quorum of voters that promised `ballot`.

    In a joint epoch the tenure is recovered from the old voters, unless a new voter accepted a tenure at a
    classic ballot above all the old voters' ballots. Such a tenure is not chosen, because too few old voters
    accepted it. But a quorum of the new voters may have accepted it; they keep their votes in the next epoch,
    where they decide alone. Only the old voters' fast votes count: a joint epoch has no stands, and a new
    voter's fast votes of earlier epochs count nowhere.
    """
    promised = {v: s for v, s in states.items() if s.promised == ballot}
    old = {v: s for v, s in promised.items() if voter_list.current.node_of(v) is not None}
    if voter_list.is_joint:
        classic = [s for v, s in promised.items() if voter_list.node_of(v) and not s.accepted.is_fast]
        newest = max(classic, key=lambda s: s.accepted, default=None)
        if newest is not None and newest.accepted > max(s.accepted for s in old.values()):
            return newest.tenure
    return recover(old, voter_list.current)


def listed(answers: Iterable[RoleList]) -> tuple[set[str], str | None]:
    """Return the roles in a quorum's replies, and the name after which to ask for more, or None.

    A long list is truncated to fit into a reply. All lists are complete up to the earliest cut. Later names
    are dropped, and requested again.
    """
    answers = list(answers)
    cut = min((a.roles[-1] for a in answers if a.more and a.roles), key=str.encode, default=None)
    names = {*answer.roles for answer in answers}
    return (names if cut is None else {n for n in names if n.encode() <= cut.encode()}), cut


def vote_of(message: RoleQuery, state: State) -> str:
    """Return a voter's response to a message, as one word for display; empty for a read."""
    match message:
        case Stand(base=base, tenure=tenure, ballot=ballot):
            if votes({b"": state}, base, tenure):
                return "YES"
            if is_no(state, base, ballot):
                return "NO"
            return _yes_or_outbid("promises", state.promised == ballot)
        case Prepare(ballot=ballot):
            return _yes_or_outbid("promises", state.promised == ballot)
        case Accept(ballot=ballot):
            # A voter that has promised but not accepted replies to an earlier message of the same attempt.
            late = state.promised == ballot != state.accepted
            return "promises" if late else _yes_or_outbid("accepts", state.accepted == ballot)
    return ""


def _yes_or_outbid(word: str, agrees: bool) -> str:
    return word if agrees else "has promised more"
