"""Implements the acceptor of a Fast CASPaxos register, which determines what a voter stores and replies.

`receive` is a pure function. Its caller must save the returned register before it sends the reply.

A *stand* is a fast-round proposal and a prepare in one message. Its *base* is the ballot at which the vacancy
that it wants to fill was accepted. These are the rules, with B the ballot of the message and b the base:

    read      changes nothing
    prepare   if B > promised: promised = B
    accept    if B >= promised: promised = accepted = B, store the tenure
    stand     1. accept the vacancy at b again, in case this voter missed it
              2. if a tenure with a holder is confirmed at c, b < c < B, and nothing newer is accepted:
                 reply NO, and stop here
              3. if accepted == b and promised <= b.fast: promised = accepted = b.fast, store the tenure
              4. if B > promised: promised = B
    announce  if B is above the confirmed ballot: confirmed = the tenure; then accept the tenure as above

A stand that gets a vote raises `promised` twice: to b.fast (3), so that a late duplicate of the accept at b
cannot undo the vote, and to B (4), so that no decision below B can contain the vote. NO requires c < B for
the same reason: a tenure decided above B may have followed this candidate's tenure.

A voter refuses a stand unless b is classic, B > b.fast, and the tenure fills that vacancy: it has the next
term, and the vacancy's claim in `after`. It also refuses a ballot more than `MAX_JUMP` rounds above its
promise.

Membership changes need two more rules:

- After the first epoch, an unused role inherits the promise of the membership register (`horizon.py`). The
  voter applies that promise before it handles a prepare, accept or stand for the role, or an announcement
  that the role is in use.
- A voter that enters another epoch withdraws its fast votes of older epochs (`on_entering`).

In each epoch, the membership register decides which membership record comes next. In its tenures,
the term is the epoch of that record, and the holder is the record's digest. The bootstrap (`bootstrap.py`) is
the first decision, made before a cluster exists. Each membership change (`reconfiguration.py`) makes
two more. A voter votes on roles only once it knows that its cluster is bootstrapped. A joint epoch allows no
stands.
"""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus.ballot import ID_BYTES, MAX_JUMP, ZERO, Ballot
from polity_cli.core.consensus.messages import (
    BEHIND,
    BOOTSTRAPPED,
    NO_POLITY,
    NO_RECORD,
    NOT_BOOTSTRAPPED,
    OLD_EPOCH,
    OTHER_POLITY,
    UNUSABLE,
    Accept,
    Announce,
    Prepare,
    Read,
    Refusal,
    Register,
    RoleQuery,
    Stand,
    State,
)
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure, is_joint_epoch
from polity_cli.core.consensus.voter_list import VoterList


class VoterIdentity(NamedTuple):
    """A voter's id, and the membership record that the voter has entered.

    `polity` is empty before the bootstrap. `serial` grows with each change of the ledger; see `rollback.py`.
    """

    voter: bytes
    polity: bytes
    epoch: int
    digest: bytes
    serial: int = 0


class Reaction(NamedTuple):
    """The register to save, and the reply to send afterwards. An announcement gets no reply.

    The reply carries the old serial number. Saving the register changes that number, so the caller must
    update the reply.
    """

    register: Register
    reply: State | Refusal | None


def receive(
    identity: VoterIdentity,
    register: Register,
    message: RoleQuery | Announce,
    held: Collection[bytes] = (),
    promised: Ballot = ZERO,
) -> Reaction:
    """Apply a message to the register of its role.

    `held` matters only for the membership register: the digests of the proposed next records that the voter
    has stored completely. `promised` matters only for roles: the promise in the membership register.
    """
    reason = _refusal(identity, register, message, held)
    if isinstance(message, Announce):
        if reason:
            return Reaction(register, None)
        if identity.epoch > 1 and register.tenure.is_unused and not message.tenure.is_unused:
            # Otherwise a late announcement of an old holder would release the voter from this promise.
            register = _promise(register, promised)
        return Reaction(_announce(register, message), None)
    if reason:
        refusal = Refusal(
            message.attempt,
            identity.voter,
            identity.polity,
            identity.epoch,
            identity.digest,
            reason,
            identity.serial,
        )
        return Reaction(register, refusal)
    if identity.epoch > 1 and register.tenure.is_unused and not isinstance(message, Read):
        register = _promise(register, promised)
    match message:
        case Prepare(ballot=ballot):
            register = _promise(register, ballot)
        case Accept(ballot=ballot, tenure=tenure):
            if message.role == VOTER_LIST and not is_joint_epoch(identity.epoch):
                # In some stored ledgers, the only copy of the horizon is in the tenure that this accept
                # overwrites.
                register = horizon.entered(register)
            register = _accept(register, ballot, tenure)
        case Stand():
            register = _stand(register, message)
        case Read():
            pass
    shown = horizon.entered(register) if message.role == VOTER_LIST else register
    return Reaction(
        register,
        State(message.attempt, identity.voter, identity.polity, identity.epoch, *shown, identity.serial),
    )


def is_no(reply: State | Register, base: Ballot, ballot: Ballot) -> bool:
    """Return whether a voter in this state replies NO to a stand on `base` with `ballot` (rule 2)."""
    return (
        not reply.confirmed.is_vacant
        and base < reply.confirmed_ballot < ballot
        and reply.accepted <= reply.confirmed_ballot
    )


def _refusal(
    identity: VoterIdentity, register: Register, message: RoleQuery | Announce, held: Collection[bytes]
) -> int:
    """Return the reason to refuse the message, or 0."""
    if message.polity != identity.polity:
        if identity.polity == NO_POLITY:
            return NOT_BOOTSTRAPPED
        return BOOTSTRAPPED if message.polity == NO_POLITY else OTHER_POLITY
    if message.epoch != identity.epoch:
        return OLD_EPOCH if message.epoch < identity.epoch else BEHIND
    if identity.polity == NO_POLITY and message.role != VOTER_LIST:
        return NOT_BOOTSTRAPPED
    if isinstance(message, Read):
        return 0
    if message.ballot.round > register.promised.round + MAX_JUMP:
        return UNUSABLE
    match message:
        case Accept(ballot=ballot, tenure=tenure) if message.role == VOTER_LIST:
            if ballot.is_fast or tenure.holder is None or tenure.term != identity.epoch + 1:
                return UNUSABLE
            if len(tenure.after) not in ((0, 2 * ID_BYTES) if is_joint_epoch(identity.epoch) else (0,)):
                return UNUSABLE
            if is_joint_epoch(identity.epoch) and not (
                horizon.accepted(register) <= horizon.unpacked(tenure.after) < ballot
            ):
                return UNUSABLE
            return 0 if tenure.holder in {digest.hex() for digest in held} else NO_RECORD
        case Prepare(ballot=ballot) | Accept(ballot=ballot):
            if ballot.is_fast:
                return UNUSABLE
        case Stand(base=base, vacancy=vacancy, tenure=tenure, ballot=ballot):
            fills = not tenure.is_vacant and tenure.vacancy_before() == vacancy
            if (
                message.role == VOTER_LIST
                or is_joint_epoch(identity.epoch)
                or base.is_fast
                or ballot.is_fast
                or ballot <= base.fast
                or not fills
            ):
                return UNUSABLE
        case Announce() if message.role == VOTER_LIST:
            return UNUSABLE
    return 0


def _promise(register: Register, ballot: Ballot) -> Register:
    return register._replace(promised=ballot) if ballot > register.promised else register


def _accept(register: Register, ballot: Ballot, tenure: Tenure) -> Register:
    if ballot < register.promised:
        return register
    return register._replace(promised=ballot, accepted=ballot, tenure=tenure)


def _stand(register: Register, stand: Stand) -> Register:
    register = _accept(register, stand.base, stand.vacancy)
    if is_no(register, stand.base, stand.ballot):
        return register
    if register.accepted == stand.base and register.promised <= stand.base.fast:
        register = _accept(register, stand.base.fast, stand.tenure)
    return _promise(register, stand.ballot)


def _announce(register: Register, message: Announce) -> Register:
    if message.ballot > register.confirmed_ballot:
        register = register._replace(confirmed_ballot=message.ballot, confirmed=message.tenure)
    return _accept(register, message.ballot, message.tenure)


def on_entering(identity: VoterIdentity, epoch: int, register: Register) -> Register:
    """Return the register of a role after the voter has entered the record of `epoch`.

    A fast vote counts in the epoch in which it was cast, and in the joint epoch that follows, where the old
    voter set still evaluates it. The joint epoch carries over everything that such votes decided, at a higher
    ballot. In any other epoch the voter withdraws the vote, and the register shows again the vacancy that the
    vote was to fill. Otherwise the vote might complete a fast quorum of a different set of voters.
    """
    is_next_joint_epoch = is_joint_epoch(epoch) and epoch == identity.epoch + 1
    if not register.accepted.is_fast or is_next_joint_epoch:
        return register
    return register._replace(accepted=register.accepted.classic, tenure=register.tenure.vacancy_before())


def may_enter(identity: VoterIdentity, register: Register, record: VoterList) -> bool:
    """Return whether the voter may enter the chosen `record`. `register` is the voter's membership register.

    A voter that has accepted a bootstrap record may be the last voter that this bootstrap needs. So until it
    belongs to a cluster, such a voter enters only a record that lists it, or a record of the cluster that it
    has accepted, which shows that this bootstrap is over.
    """
    if identity.polity == NO_POLITY:
        return (
            register.accepted == ZERO
            or register.tenure.claim == record.polity
            or record.node_of(identity.voter) is not None
        )
    return record.polity == identity.polity and record.epoch > identity.epoch
