"""The acceptor of a Fast CASPaxos register: what a voter remembers and what it answers.

`receive` is a pure function. Its caller must save the returned register before it sends the reply. The rules,
with b the base of a stand and B its ballot:

    read      changes nothing
    prepare   if B > promised: promised = B
    accept    if B >= promised: promised = accepted = B, take the tenure
    stand     1. accept the vacancy of the base again, for a voter that missed it
              2. if a tenure with a holder is confirmed at c, b < c < B, and nothing newer is accepted:
                 answer NO, and stop here
              3. if accepted == b and promised <= b.fast: promised = accepted = b.fast, take the tenure
              4. if B > promised: promised = B
    announce  if newer: confirmed = the tenure; then accept it as above

A vote (3) raises `promised` twice. It is raised to b.fast, so that a late copy of the base cannot undo the
vote, and to B (4), so that no decision below B can contain the vote. NO requires c < B for the same reason: a
tenure decided above B may have followed the tenure of this candidate.

Changes of the electorate need two more rules. After the first epoch, a voter that is asked to promise or
accept anything for a role that nobody uses, or is told that it is in use, first promises what it has promised
for the electorate (`horizon.py`). A voter that enters another epoch takes back its fast votes of older epochs
(`on_entering`).

The register of the electorate decides, in each epoch, which record is the next one. Its tenures have the
epoch of that record as their term, and its digest as their holder. The founding (`bootstrap.py`) is its first
decision, made before a polity exists. Each change of the electorate (`reconfiguration.py`) makes two more.
Voters vote on roles only after they know that their polity is founded, and nobody can stand in a joint epoch.
"""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.consensus import horizon
from polity_cli.consensus.ballot import ID_BYTES, MAX_JUMP, ZERO, Ballot
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import (
    BEHIND,
    FOUNDED,
    NO_POLITY,
    NO_RECORD,
    OLD_EPOCH,
    OTHER_POLITY,
    UNFOUNDED,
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
from polity_cli.consensus.tenure import ELECTORATE, Tenure, is_joint_epoch


class VoterIdentity(NamedTuple):
    """The id of a voter, and the record that it has entered. `polity` is empty before the founding.

    `serial` grows with each change of the ledger; see `rollback.py`.
    """

    voter: bytes
    polity: bytes
    epoch: int
    digest: bytes
    serial: int = 0


class Reaction(NamedTuple):
    """The register to save, and the reply to send after that; None for an announcement.

    The reply has the old serial. Saving the register changes the serial, so the caller must update it.
    """

    register: Register
    reply: State | Refusal | None


def receive(
    me: VoterIdentity,
    register: Register,
    message: RoleQuery | Announce,
    held: Collection[bytes] = (),
    promised: Ballot = ZERO,
) -> Reaction:
    """Handle a message about the role with this register.

    `held` are the digests of the complete records that may follow the current one. Only the register of the
    electorate needs them. `promised` is what that register has promised, and only roles need it.
    """
    reason = _refusal(me, register, message, held)
    if isinstance(message, Announce):
        if reason:
            return Reaction(register, None)
        if me.epoch > 1 and register.tenure.is_unused and not message.tenure.is_unused:
            # Otherwise late news of an old holder would free the voter from this promise.
            register = _promise(register, promised)
        return Reaction(_announce(register, message), None)
    if reason:
        return Reaction(register, Refusal(message.attempt, *me[:4], reason, me.serial))
    if me.epoch > 1 and register.tenure.is_unused and not isinstance(message, Read):
        register = _promise(register, promised)
    match message:
        case Prepare(ballot=ballot):
            register = _promise(register, ballot)
        case Accept(ballot=ballot, tenure=tenure):
            if message.role == ELECTORATE and not is_joint_epoch(me.epoch):
                # If an earlier version entered this epoch, the horizon is only in the tenure that goes now.
                register = horizon.entered(register)
            register = _accept(register, ballot, tenure)
        case Stand():
            register = _stand(register, message)
        case Read():
            pass
    shown = horizon.entered(register) if message.role == ELECTORATE else register
    return Reaction(register, State(message.attempt, me.voter, me.polity, me.epoch, *shown, me.serial))


def is_no(reply: State | Register, base: Ballot, ballot: Ballot) -> bool:
    """True if a voter with this state answers NO to a stand on `base` with `ballot` (rule 2)."""
    return (
        not reply.confirmed.is_vacant
        and base < reply.confirmed_ballot < ballot
        and reply.accepted <= reply.confirmed_ballot
    )


def _refusal(
    me: VoterIdentity, register: Register, message: RoleQuery | Announce, held: Collection[bytes]
) -> int:
    """The reason to refuse the message, or 0."""
    if message.polity != me.polity:
        if me.polity == NO_POLITY:
            return UNFOUNDED
        return FOUNDED if message.polity == NO_POLITY else OTHER_POLITY
    if message.epoch != me.epoch:
        return OLD_EPOCH if message.epoch < me.epoch else BEHIND
    if me.polity == NO_POLITY and message.role != ELECTORATE:
        return UNFOUNDED
    if isinstance(message, Read):
        return 0
    if message.ballot.round > register.promised.round + MAX_JUMP:
        return UNUSABLE
    match message:
        case Accept(ballot=ballot, tenure=tenure) if message.role == ELECTORATE:
            if ballot.is_fast or tenure.holder is None or tenure.term != me.epoch + 1:
                return UNUSABLE
            if len(tenure.after) not in ((0, 2 * ID_BYTES) if is_joint_epoch(me.epoch) else (0,)):
                return UNUSABLE
            if is_joint_epoch(me.epoch) and not (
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
                message.role == ELECTORATE
                or is_joint_epoch(me.epoch)
                or base.is_fast
                or ballot.is_fast
                or ballot <= base.fast
                or not fills
            ):
                return UNUSABLE
        case Announce() if message.role == ELECTORATE:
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


def _announce(register: Register, news: Announce) -> Register:
    if news.ballot > register.confirmed_ballot:
        register = register._replace(confirmed_ballot=news.ballot, confirmed=news.tenure)
    return _accept(register, news.ballot, news.tenure)


def on_entering(me: VoterIdentity, epoch: int, register: Register) -> Register:
    """The register of a role after the voter has entered the record of `epoch`.

    A fast vote counts in the epoch in which it was cast and in the joint epoch that follows it, by the roll
    of its own epoch. Everything that such votes decided is then carried over at a higher ballot. In any other
    epoch the vote is taken back, and the register shows the vacancy on which it was cast. Otherwise the vote
    might be enough for a decision among other voters.
    """
    is_its_joint_epoch = is_joint_epoch(epoch) and epoch == me.epoch + 1
    if not register.accepted.is_fast or is_its_joint_epoch:
        return register
    return register._replace(accepted=register.accepted.classic, tenure=register.tenure.vacancy_before())


def may_enter(me: VoterIdentity, founding: Register, record: Electorate) -> bool:
    """True if a voter may enter `record`, which is chosen. `founding` is its register of the electorate.

    A voter that has accepted a founding record may be the last one that this founding needs. Before it
    belongs to a polity it therefore enters only a record that lists it.
    """
    if me.polity == NO_POLITY:
        return founding.accepted == ZERO or record.node_of(me.voter) is not None
    return record.polity == me.polity and record.epoch > me.epoch
