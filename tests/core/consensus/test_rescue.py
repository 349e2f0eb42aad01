"""A rescued ledger: every role keeps its newest holder, in a higher term and at a higher ballot."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import rescue as rules
from polity_cli.core.consensus.acceptor import receive
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import FORGOTTEN, LEASED, PINNED, VACANT, VOTER_LIST, Tenure
from polity_cli.core.consensus.term_floor import cluster_id_with, floor_of
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire import voter_list_codec
from tests.proofs.simulator.network import Seeded
from tests.support import strategies as some


def ballots(register: Register) -> tuple[Ballot, ...]:
    return register.promised, register.accepted, register.confirmed_ballot


@pytest.mark.slow
@given(st.dictionaries(some.roles, some.registers(), max_size=5), st.integers(2, 10**12))
def test_roles_keep_their_newest_holder_in_a_higher_term_and_at_a_higher_ballot(
    registers: dict[str, Register], jump: int
) -> None:
    new = rules.rescue(registers, "n1", jump=jump, rng=Seeded(1), codec=voter_list_codec)
    decided = dict(new.registers)
    assert set(decided) == {VOTER_LIST, *registers}
    for role, old in registers.items():
        register = decided[role]
        newest = old.confirmed if old.confirmed_ballot >= old.accepted else old.tenure
        assert (register.confirmed.holder, register.confirmed.slot) == (newest.holder, newest.slot)
        assert register.confirmed.term >= max(old.tenure.term, old.confirmed.term) + jump
        assert register.confirmed.term % 2 == (newest.holder is not None), "vacant terms are even"
        assert min(ballots(register)) > max(b for other in registers.values() for b in ballots(other))
        assert register.accepted == register.promised == register.confirmed_ballot
        assert register.tenure == register.confirmed
        assert not register.accepted.is_fast


@pytest.mark.parametrize(
    ("register", "tenure", "known"),
    [
        (Register(), VACANT, rules.PROMISED),
        (Register(promised=Ballot(9, b"proposer")), VACANT, rules.PROMISED),
        (Register(Ballot(9, b"p"), ZERO.fast, Tenure(1, "n2", b"c")), Tenure(1, "n2", b"c"), rules.ACCEPTED),
        (
            Register(
                Ballot(9, b"p"),
                Ballot(5, b"p"),
                Tenure(1, "n2", b"c"),
                Ballot(5, b"p"),
                Tenure(1, "n2", b"c"),
            ),
            Tenure(1, "n2", b"c"),
            rules.CONFIRMED,
        ),
        (
            Register(
                Ballot(9, b"p"),
                Ballot(5, b"p"),
                Tenure(1, "n2", b"c"),
                Ballot(7, b"p"),
                Tenure(3, "n4", b"d"),
            ),
            Tenure(3, "n4", b"d"),
            rules.CONFIRMED,
        ),
        (
            Register(
                Ballot(9, b"p"),
                Ballot(8, b"p"),
                Tenure(4, None, b"c"),
                Ballot(7, b"p"),
                Tenure(3, "n4", b"d"),
            ),
            Tenure(4, None, b"c"),
            rules.ACCEPTED,
        ),
    ],
    ids=["nothing", "a promise", "a vote", "both equal", "confirmed is newer", "accepted is newer"],
)
def test_the_newest_tenure_has_the_highest_ballot_and_is_decided_only_if_confirmed(
    register: Register, tenure: Tenure, known: str
) -> None:
    assert rules.newest(register) == (tenure, known)


@pytest.mark.slow
@given(st.dictionaries(some.roles, some.registers(), max_size=3), st.sampled_from((0, 1_790_000_000_000)))
def test_new_voters_accept_the_ballots_of_a_rescued_cluster(registers: dict[str, Register], now: int) -> None:
    class Randomness(Seeded):
        def round_floor(self) -> int:
            return now

    usual = {
        role: register._replace(
            promised=Ballot(min(now, 7), b"proposer"),
            accepted=ZERO,
            confirmed_ballot=Ballot(min(now, 5), b"p"),
        )
        for role, register in registers.items()
    }
    new = rules.rescue(usual, "n1", rng=Randomness(1), codec=voter_list_codec)
    fresh = new.me._replace(voter=b"newcomer")
    for role, register in new.registers:
        if role != VOTER_LIST:
            above = Ballot(register.promised.round + 1, b"proposer")
            head = (b"attempt1", new.me.polity, new.me.epoch, role)
            reply = receive(fresh, Register(), m.Accept(*head, above, register.tenure)).reply
            assert isinstance(reply, m.State)
            assert reply.tenure == register.tenure


def test_the_terms_of_roles_that_were_forgotten_jump_too() -> None:
    above = horizon.at(7, 6)
    voter_list = horizon.entered(Register(Ballot(9, b"p"), Ballot(9, b"p"), Tenure(3, "digest", b"c")))
    registers = {VOTER_LIST: voter_list._replace(confirmed_ballot=above, confirmed=horizon.vacancy(above))}
    gone = Tenure(4, None, FORGOTTEN + b"gone")
    registers["gone"] = Register(Ballot(8, b"p"), Ballot(8, b"p"), gone)
    new = dict(
        rules.rescue(
            registers, "n1", also=["old"], jump=1000, rng=Seeded(1), codec=voter_list_codec
        ).registers
    )
    assert horizon.accepted(new[VOTER_LIST]) == horizon.at(7, 1006)
    assert new["gone"].tenure.is_forgotten
    assert (new["gone"].tenure.term, new["old"].tenure.term) == (1004, 1006)


@pytest.mark.parametrize("after", [PINNED + b"p123", b"vacancy!"], ids=["pin", "disk pin"])
def test_a_rescue_changes_only_the_term_of_a_pin(after):
    pin = Tenure(3, "n2", PINNED + b"p123", after)
    ballot = Ballot(5, b"p")
    registers = {"db": Register(ballot, ballot, pin, ballot, pin)}
    new = rules.rescue(registers, "n1", jump=100, rng=Seeded(1), codec=voter_list_codec)
    assert dict(new.registers)["db"].confirmed == pin._replace(term=103)


@pytest.mark.parametrize("floor", [2, 7, 4095, 1_000_007, 10**12 + 1])
def test_a_cluster_id_carries_an_even_floor_just_above_the_requested_one(floor):
    stored = floor_of(cluster_id_with(floor, b"12345678"))
    assert floor <= stored <= floor * 1.003 + 1
    assert stored % 2 == 0
    assert floor_of(b"12345678") == floor_of(m.NO_POLITY) == 0


def test_the_confirmed_winner_of_a_fast_round_outweighs_a_vote_for_the_loser():
    winner, loser = Tenure(1, "n1", b"winner"), Tenure(1, "n2", b"loser")
    voted = {"db": Register(Ballot(9, b"p"), ZERO.fast, loser)}
    told = {"db": Register(ZERO.fast, ZERO.fast, winner, ZERO.fast, winner)}
    for ledgers in ([voted, told], [told, voted]):
        assert rules.newest(rules.merged(ledgers)["db"]) == (winner, rules.CONFIRMED)


@pytest.mark.parametrize("is_group", [False, True])
def test_a_role_may_stay_leased_but_its_work_lock_never_does(is_group):
    held = Register(Ballot(5, b"p"), Ballot(5, b"p"), Tenure(3, "n2", LEASED + b"1234"))
    registers = {"db": held, lock_of("db"): held}
    new = rules.rescue(registers, "n1", is_group=is_group, rng=Seeded(1), codec=voter_list_codec)
    assert [role for role, each in new.registers if each.tenure.kind.expires] == ["db"] * is_group


def test_a_rescue_of_permanent_voters_records_its_floor_but_creates_no_horizon():
    new = rules.rescue({}, "n1", rng=Seeded(1), codec=voter_list_codec)
    assert floor_of(new.me.polity) == rules.TERM_JUMP
    assert horizon.accepted(dict(new.registers)[VOTER_LIST]) == ZERO
