"""The states that a voter can have, by number, and all that it may still become.

A voter's state is its ledger, the answers that proposers may still hear from it, and the votes that it ever
cast. A vote is cast in the epoch that the voter is in; it goes with the voter into the next one while it is
the newest.
"""

from itertools import product
from typing import NamedTuple

from polity_cli.core.consensus import epochs, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import NO_POLITY, Register
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.invariants import check_register, without_fast_vote
from tests.proofs.model import ways
from tests.proofs.model.interning import Interner
from tests.proofs.model.reconfiguration import crowd, past
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import POLITY, ROLE

SOMEBODY = b"somebody"
"""The voter's id in answers, where it does not matter which voter gave them."""


FIRST_ID = 0xD0
"""The ids that a proposer draws begin with this, plus its index."""


class Entry(NamedTuple):
    """The message that this record is chosen. Voters have all its pages but the last."""

    record: VoterList


Question = m.RoleQuery | m.ManyQuery | m.ListBallots | m.ListRoles


class Asked(NamedTuple):
    """A question that travels this way."""

    question: Question
    route: Route


class Twice(NamedTuple):
    """Two different answers of one voter to one attempt."""

    first: m.Reply
    second: m.Reply


Message = Asked | m.Announce | Entry


class Vote(NamedTuple):
    """What a voter accepted, in the epoch that it was in: for a role, or as the next record."""

    epoch: int
    role: str
    ballot: Ballot
    tenure: Tenure


class Voter(NamedTuple):
    """`role` is the register as a read shows it, and `stored` as the ledger has it, if at all."""

    polity: bytes
    epoch: int
    digest: bytes
    voter_list: Register
    role: Register
    stored: Register | None
    answers: tuple[frozenset[m.Reply], ...]
    votes: int = 0


class _Ledger(MemoryLedger):
    def hold(self, voter: Voter, others: dict[str, Register]) -> None:
        self._me = VoterIdentity(SOMEBODY, voter.polity, voter.epoch, voter.digest)
        named = ((VOTER_LIST, voter.voter_list), (ROLE, voter.stored), *others.items())
        self._registers = {role: register for role, register in named if register not in (None, Register())}
        self.last_list = None, b""
        if voter.voter_list.promised.proposer == past.OTHER_GONE.promised.proposer:
            self._registers[past.OTHER] = past.OTHER_GONE

    @property
    def stored(self) -> Register | None:
        return self._registers.get(ROLE)


class Voters:
    """Computes each state of a voter once; these are the records of the case, which all voters store."""

    def __init__(self, records: list[VoterList], *, crowded: bool) -> None:
        self._others = crowd.REGISTERS if crowded else {}
        self.voters: Interner[Voter] = Interner()
        self.messages: Interner[Message] = Interner()
        self.votes: Interner[Vote] = Interner()
        self.replies: Interner[m.Reply | Twice] = Interner()
        self._ledger = _Ledger(SOMEBODY)
        for record in records:
            with self._ledger.transaction(VOTER_LIST) as turn:
                for offer in _offers(record):
                    turn.save_page(offer.digest, offer.page, offer.pages, offer.data)
        self._taken: dict[tuple[int, int, bool], int] = {}
        self._reachable: dict[tuple[int, int, int], dict[int, list[tuple[int, int]]]] = {}
        self._heard: dict[tuple[int, int, int, tuple[int, ...]], list[tuple[int, int]]] = {}
        self._cleared: dict[tuple[int, int], int] = {}

    def begin(self, record: VoterList | None, proposers: int, voter_list: Register, role: Register) -> int:
        """A voter with these registers that has entered this record, or none."""
        answers: tuple[frozenset[m.Reply], ...] = (frozenset(),) * proposers
        stored = None if role == Register() else role
        role = horizon.applied(stored, voter_list.confirmed_ballot, horizon.accepted(voter_list))
        if record is None:
            return self.voters(Voter(NO_POLITY, 0, b"", voter_list, role, stored, answers))
        digest = voter_list_codec.digest(voter_list_codec.encode_record(record))
        return self.voters(Voter(POLITY, record.epoch, digest, voter_list, role, stored, answers))

    def answer(self, voter: Voter, message: m.Message, route: Route) -> m.Reply | None:
        """The answer of a voter; the ledger is left as the message has changed it."""
        self._ledger.hold(voter, self._others)
        return ways.answer(self._ledger, message, route)

    def take(self, voter: int, message: int, is_asked: bool) -> int:
        """The voter after a message. Its answer is kept if a proposer waits for it now (`is_asked`)."""
        key = (voter, message, is_asked)
        known = self._taken.get(key)
        if known is None:
            known = self._taken[key] = self._take(
                self.voters.items[voter], self.messages.items[message], is_asked
            )
        return known

    def _take(self, before: Voter, sent: Message, is_asked: bool) -> int:
        ledger = self._ledger
        message, route = sent if isinstance(sent, Asked) else (sent, Route.SERF)
        if isinstance(message, Entry):
            message = _offers(message.record)[-1]
        reply = self.answer(before, message, route)
        me = ledger.me()
        voter_list, role = ledger.register(VOTER_LIST), ledger.register(ROLE)
        known = before.role
        if me.epoch != before.epoch and known.accepted.is_fast and not role.accepted.is_fast:
            known = without_fast_vote(known)  # as it may be on entering another epoch
        check_register("a voter", known, role)
        check_register("a voter", before.voter_list, voter_list)
        after = before._replace(
            polity=me.polity,
            epoch=me.epoch,
            digest=me.digest,
            voter_list=voter_list,
            role=role,
            stored=ledger.stored,
        )
        after = after._replace(votes=before.votes | self._cast(before, after, message))
        if reply is not None and is_asked and is_useful(message, reply):
            owner = proposer_of(reply.attempt)
            answers = list(after.answers)
            answers[owner] |= {relevant(message, reply)}
            after = after._replace(answers=tuple(answers))
        return self.voters(after)

    def _cast(self, before: Voter, after: Voter, message: m.Message) -> int:
        votes = 0
        for epoch in {before.epoch, after.epoch} - {0}:
            is_new = epoch != before.epoch
            at, tenure = after.role.accepted, after.role.tenure
            if at != ZERO and (is_new or at != before.role.accepted):
                votes |= 1 << self.votes(Vote(epoch, ROLE, at, tenure))
                if isinstance(message, m.Stand) and at.is_fast and message.base != ZERO:
                    votes |= 1 << self.votes(Vote(epoch, ROLE, message.base, message.vacancy))
            at, tenure = after.voter_list.accepted, after.voter_list.tenure
            if at != ZERO and tenure.term == epoch + 1:
                votes |= 1 << self.votes(Vote(epoch, VOTER_LIST, at, tenure))
        return votes

    def cleared(self, voter: int, proposer: int) -> int:
        """The voter without its answers to a proposer, which asks something else now."""
        key = (voter, proposer)
        known = self._cleared.get(key)
        if known is None:
            it = self.voters.items[voter]
            answers = list(it.answers)
            answers[proposer] = frozenset()
            known = self._cleared[key] = self.voters(it._replace(answers=tuple(answers)))
        return known

    def reachable(self, voter: int, sent: int, asked: int) -> dict[int, list[tuple[int, int]]]:
        """All that a voter may become by the messages sent so far, each with the last steps to it."""
        key = (voter, sent, asked)
        known = self._reachable.get(key)
        if known is None:
            known = self._reachable[key] = {voter: []}
            bits = [i for i in range(sent.bit_length()) if sent >> i & 1]
            waiting = [voter]
            for now in waiting:  # which grows
                for bit in bits:
                    after = self.take(now, bit, bool(asked >> bit & 1))
                    if after == now:
                        continue
                    if after not in known:
                        known[after] = []
                        waiting.append(after)
                    known[after].append((now, bit))
        return known

    def path(self, voter: int, after: int, sent: int, asked: int) -> list[tuple[int, int]]:
        """The shortest way from one state of a voter to another: each message, and the state before it."""
        paths: dict[int, list[tuple[int, int]]] = {voter: []}
        waiting = [voter]
        for now in waiting:  # which grows
            for bit in range(sent.bit_length()):
                then = self.take(now, bit, bool(asked >> bit & 1)) if sent >> bit & 1 else now
                if then not in paths:
                    paths[then] = [*paths[now], (now, bit)]
                    waiting.append(then)
        return paths[after]

    def heard(self, voter: int, sent: int, asked: int, questions: tuple[int, ...]) -> list[tuple[int, int]]:
        """What a voter may be just after it has answered one of a proposer's questions, and the answer.

        If the last message before the answer could come after it too, only that order is given. Answers about
        a crowd may lack roles that another answer has, so a proposer may also hear two of them.
        """
        key = (voter, sent, asked, questions)
        known = self._heard.get(key)
        if known is None:
            first = self.messages.items[questions[0]]
            assert isinstance(first, Asked)
            owner = proposer_of(first.question.attempt)
            found = [(voter, reply) for reply in sorted(self.voters.items[voter].answers[owner])]
            for (now, steps), message in product(self.reachable(voter, sent, asked).items(), questions):
                after = self.take(now, message, True)
                new = self.voters.items[after].answers[owner] - self.voters.items[now].answers[owner]
                if new and not self._is_deferrable(steps, message, questions, asked, after):
                    found += [(after, reply) for reply in new]
            if self._others and not isinstance(first.question, m.RoleQuery):
                found += [
                    (after, Twice(*pair))
                    for after, reply in found
                    for other in sorted(self.voters.items[after].answers[owner] - {reply})
                    for pair in ((other, reply), (reply, other))
                ]
            # Once the proposer has acted, it does not matter which other answers it might have heard.
            different: dict[tuple[int, int], int] = {}
            for after, reply in found:
                different.setdefault((self.cleared(after, owner), self.replies(reply)), after)
            known = self._heard[key] = [(after, reply) for (_, reply), after in different.items()]
        return known

    def _is_deferrable(
        self, steps: list[tuple[int, int]], message: int, questions: tuple[int, ...], asked: int, after: int
    ) -> bool:
        """True if the last message before this one is of another attempt, and can as well come after it."""
        for before, last in steps:
            if last not in questions:
                first = self.take(before, message, True)
                if self.take(first, last, bool(asked >> last & 1)) == after:
                    return True
        return False


def proposer_of(attempt: bytes) -> int:
    """The index of the proposer that drew this id."""
    return attempt[0] - FIRST_ID


def relevant(message: m.Message, reply: m.Reply) -> m.Reply:
    """An answer without what its proposer never reads."""
    if isinstance(reply, m.RegisterList):
        registers = []
        for role, register in reply.registers:
            register = register._replace(confirmed_ballot=ZERO, confirmed=VACANT)
            if not _agrees(message, register):
                register = Register(register.promised)
            elif isinstance(message, m.AcceptMany):
                register = register._replace(promised=message.ballot, tenure=dict(message.tenures)[role])
            registers.append((role, register))
        return reply._replace(registers=tuple(registers))
    if isinstance(reply, m.BallotList):
        return reply._replace(roles=tuple(map(_settled, reply.roles)))
    if isinstance(reply, m.State) and isinstance(message, m.Prepare | m.Accept):
        if message.role != VOTER_LIST:
            reply = reply._replace(confirmed_ballot=ZERO, confirmed=VACANT)
        return (
            reply._replace(promised=message.ballot, tenure=message.tenure)
            if isinstance(message, m.Accept)
            else reply
        )
    return reply


def _agrees(message: m.ManyQuery, register: Register) -> bool:
    return (register.accepted if isinstance(message, m.AcceptMany) else register.promised) == message.ballot


def _settled(known: m.RoleBallots) -> m.RoleBallots:
    """What makes a coordinator leave a role as it is, if all voters say the same; any other ballots will
    not."""
    is_settled = known.promised == known.accepted and not known.accepted.is_fast
    return known if is_settled or known.forgotten else known._replace(promised=ZERO.fast, accepted=ZERO)


def is_useful(message: m.Message, reply: m.Reply) -> bool:
    """True if an answer to this message may decide anything."""
    match message, reply:
        case m.PrepareMany() | m.AcceptMany(), m.RegisterList():
            return any(role != past.OTHER and _agrees(message, it) for role, it in reply.registers)
        case (m.ListBallots(), m.BallotList()) | (m.ListRoles(), m.RoleList()):
            return True
        case m.Stand(), m.State():
            is_vote = reply.accepted == message.base.fast and reply.tenure == message.tenure
            is_no = message.base < reply.confirmed_ballot < message.ballot
            return is_vote or is_no or reply.promised == message.ballot
        case m.Prepare(), m.State():
            return reply.promised == message.ballot
        case m.Accept(), m.State():
            return reply.accepted == message.ballot
    return False


def _offers(record: VoterList) -> tuple[m.Offer, ...]:
    return epochs.offers(b"a record", record, voter_list_codec, chosen=True)
