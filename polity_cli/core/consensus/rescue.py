"""Rebuilds a cluster on one surviving node, after the majority of its voters is permanently lost.

Without a majority there is never a quorum again, and a membership change also needs a quorum of the
old voters. Only an operator can know that the lost voters will not return. So a rescue is not a step of the
protocol. It is a bootstrap by one voter, which takes over what its ledger holds of the old cluster. If all
voters were replaceable, it merges in the registers of the other survivors (`group_rescue.py`).

Decisions that only the lost voters knew may be lost, because this voter need not have been in the last
quorum. But terms must still grow, and the two clusters must be distinguishable:

- The cluster gets a new id. If the lost voters do return, they may form a quorum of the old cluster, which
  nobody can prevent. But voters of one cluster refuse the messages of the other, and an operation that gets
  replies from both stops and names them (TwoPolities). With the old id, two different records would have the
  same name, and nodes would follow both.
- The voter gets a new id, and a copy of its old ledger is kept. If the copy is restored, it is the voter of
  the old cluster, not a second voter of the new cluster.
- This voter, now a quorum by itself, decides every role in its ledger once more: the newest known tenure, at
  a ballot above all ballots that the voter has seen. The newest tenure is the tenure accepted at the highest
  ballot, confirmed or not. Even if that tenure was never decided, it is as good a choice as any, because no
  voter is left that knows better.
- Terms jump by far more than the number of terms that can have passed unseen. A term is a fencing token:
  storage refuses every term below the highest term that it has seen. The lost majority may have filled a role
  several times without this voter. If the next tenure simply had the next number, a term could be issued
  twice, and storage could not distinguish the two holders. With the jump, every term of the new cluster is
  above every term of the old cluster. So the next holder fences off any holder that is unknown here, and
  everything that the old cluster does if it returns.
- A role without any trace in this ledger would still start at term 1. An operator who knows of such a role
  names it, and the role becomes vacant in a term that is high enough. Replaceable voters may leave only
  spares behind, which know few roles or none. Their new cluster therefore gets a horizon (`horizon.py`) at
  its floor (`term_floor.py`), and every unknown role starts from there.

Ballots need no such care, because ballots of the old cluster mean nothing in the new cluster. They grow
nevertheless, so that they stay comparable.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.consensus import history, horizon, uses
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.endings import ENDED_WITH
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.machine import Codec, Randomness
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import (
    FORGOTTEN,
    LEASED,
    VOTER_LIST,
    Tenure,
    exited_claim,
    marked_claim,
    rescued_claim,
)
from polity_cli.core.consensus.term_floor import cluster_id_with, floor_of
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record
from polity_cli.core.consensus.work_locks import is_lock

TERM_JUMP = 1_000_000
"""A role that changes hands every minute needs almost a year for this many terms."""
RESCUE_RULE = QuorumPercentage(0.5, 1)
"""The quorum rule of a rescued cluster, under which a single voter can decide."""
_HORIZON_ROUND = 1
"""A new horizon lies above the fast votes for term 1, which are in round 0, and below all other ballots."""

CONFIRMED = "confirmed"
ACCEPTED = "accepted"
PROMISED = "promised"


class Rescue(NamedTuple):
    """The content of the new ledger.

    `me` has entered `voter_list`, whose bytes are `record`. `registers` has the membership register, and
    the register of each role by name.
    """

    me: VoterIdentity
    voter_list: VoterList
    record: bytes
    registers: tuple[tuple[str, Register], ...]


def newest(register: Register) -> tuple[Tenure, str]:
    """Return the newest tenure of a role that a voter knows, and how certain that tenure is.

    CONFIRMED: the tenure was decided. ACCEPTED: this voter accepted or voted for the tenure, and does not
    know whether it was decided. PROMISED: the voter has only promised a ballot.
    """
    if register.confirmed_ballot >= register.accepted:
        known = CONFIRMED if register.confirmed_ballot != ZERO else PROMISED
        return register.confirmed, known
    return register.tenure, ACCEPTED


def merged(ledgers: Iterable[Mapping[str, Register]]) -> dict[str, Register]:
    """Return each role's newest register in these ledgers, and a membership register with their horizon."""
    result: dict[str, Register] = {}
    for registers in ledgers:
        for role, register in registers.items():
            result[role] = _merge(role, result[role], register) if role in result else register
    return result


def _merge(role: str, one: Register, other: Register) -> Register:
    promised = max(one.promised, other.promised)
    if role == VOTER_LIST:
        common = horizon.merged(horizon.accepted(one), horizon.accepted(other))
        return Register(promised, confirmed_ballot=common)
    # At one fast ballot, voters may have accepted different tenures. A confirmed one is the winner.
    newer = max(one, other, key=lambda r: (max(r.accepted, r.confirmed_ballot), r.confirmed_ballot))
    if not role.startswith(uses.PREFIX):
        # If the ledgers are from different clusters, the later ballot need not have the higher term.
        term = max(_highest_term(one), _highest_term(other))
        newer = newer._replace(tenure=newer.tenure._replace(term=term))
    return newer._replace(promised=promised)


def _highest_term(register: Register) -> int:
    return max(register.tenure.term, register.confirmed.term)


def jobs_in(registers: Mapping[str, Register]) -> list[str]:
    """Return the roles that have used a slot, sorted by name."""
    with_slot = (role for role, register in registers.items() if newest(register)[0].slot)
    return sorted(role for role in with_slot if not role.startswith(uses.PREFIX))


def job_log(logs: Iterable[Sequence[HistoryEntry]], register: Register) -> list[HistoryEntry]:
    """Merge the survivors' logs of a job, whose newest register is given.

    A spare logs no reasons, and readers take a vacancy without one for an interruption. So the reason is
    restored from the exit code. Without a code the vacancy is left out, and the result reads as unknown.
    """
    result = []
    for entry in history.merged(logs, newest(register)[0]):
        code = Tenure(entry.term, entry.holder, entry.claim).exit_code
        if entry.reason or entry.holder is not None or entry.begins_cluster:
            result.append(entry)
        elif code is not None:
            result.append(entry._replace(reason=f"{ENDED_WITH}{code}"))
    return result


def successor_id(registers: Mapping[str, Register], floor: int, jump: int, rng: Randomness) -> bytes:
    """Return a cluster ID whose floor is at least `jump` above the old `floor` and all known terms."""
    terms = [_highest_term(register) for role, register in registers.items() if role != VOTER_LIST]
    known = horizon.accepted(registers.get(VOTER_LIST, Register()))
    return cluster_id_with(max(floor, horizon.term_of(known), *terms) + jump, rng.id())


def rescue(
    registers: Mapping[str, Register],
    node: str,
    *,
    also: Iterable[str] = (),
    jump: int = TERM_JUMP,
    floor: int = 0,
    cluster_id: bytes | None = None,
    is_group: bool = False,
    rng: Randomness,
    codec: Codec,
) -> Rescue:
    """Return the ledger of a new cluster whose only voter is on `node`.

    It contains the roles in `registers` and `also`. Terms below the old cluster's `floor` jump from there.
    `cluster_id` is the result of `successor_id`, if that has already been announced.

    `is_group` means that all voters were replaceable. Unknown roles then jump too, and leased roles stay
    leased, so that standbys replace a lost holder. Work locks always wait for an operator.
    """
    voter, claim, proposer = (rng.id() for _ in range(3))
    cluster_id = cluster_id or successor_id(registers, floor, jump, rng)
    voter_list = first_record(cluster_id, [Enrolled(voter, node)], RESCUE_RULE)
    data = codec.encode_record(voter_list)
    digest = codec.digest(data)
    rounds = [b.round for r in registers.values() for b in (r.promised, r.confirmed_ballot)]
    ballot = Ballot(max(rng.round_floor(), *rounds, _HORIZON_ROUND) + 1, proposer)
    known = horizon.accepted(registers.get(VOTER_LIST, Register()))
    roles = {role: horizon.applied(None, known, known) for role in also} | {
        role: register for role, register in registers.items() if role != VOTER_LIST
    }
    decided = {}
    for role, register in sorted(roles.items()):
        is_leased = is_group and newest(register)[0].kind.expires and not is_lock(role)
        decided[role] = _decided(
            role, register, ballot, marked_claim(claim, LEASED) if is_leased else claim, floor, jump
        )
    # The same register as after a normal bootstrap.
    list_register = Register(ballot, ballot, Tenure(voter_list.epoch, digest.hex(), claim))
    if is_group or floor or known != ZERO:  # the terms of unknown and forgotten roles jump too
        above = horizon.at(max(known.round, _HORIZON_ROUND), floor_of(cluster_id))
        list_register = list_register._replace(confirmed_ballot=above, confirmed=horizon.vacancy(above))
    identity = VoterIdentity(voter, voter_list.polity, voter_list.epoch, digest)
    return Rescue(identity, voter_list, data, ((VOTER_LIST, list_register), *decided.items()))


def _decided(role: str, register: Register, ballot: Ballot, claim: bytes, floor: int, jump: int) -> Register:
    """Return a register with the newest known tenure decided at `ballot`, at least `jump` terms later."""
    tenure, _ = newest(register)
    if role.startswith(uses.PREFIX):  # a higher term would make the record a role
        return Register(ballot, ballot, tenure, ballot, tenure)
    term = max(_highest_term(register), floor) + jump
    # Terms are even for vacancies, and odd for holders.
    term += term % 2 if tenure.is_vacant else 1 - term % 2
    if not tenure.is_vacant:
        claim = rescued_claim(claim, tenure)
    elif tenure.exit_code is not None:
        claim = exited_claim(claim, tenure.exit_code)
    after = b"" if tenure.is_vacant else claim
    if tenure.is_forgotten:
        claim = marked_claim(claim, FORGOTTEN)
    if tenure.is_pinned:  # dropping a pin could start a database in the middle of a restore
        claim = tenure.claim
        after = tenure.after
    # There may have been a later holder, so it is not known whether the last holder released the role.
    again = tenure._replace(term=term, claim=claim, after=after, released=False)
    return Register(ballot, ballot, again, ballot, again)
