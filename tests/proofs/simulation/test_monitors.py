"""The monitors refuse what breaks S1, S2 or S5, and nothing else."""

import pytest

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.monitors import RoleMonitor, VoterListMonitor
from tests.proofs.simulator.voter_lists import FIVE, THREE, first_voter_list, majority_of

B, C, D = Ballot(1, b"b"), Ballot(2, b"c"), Ballot(3, b"d")
T1 = Tenure(1, "n0", b"E0", b"")
T1_OF_N1 = Tenure(1, "n1", b"E1", b"")
T2 = Tenure(2, None, b"R0", b"E0")
T3 = Tenure(3, "n1", b"E1", b"R0E0")


def of_three() -> RoleMonitor:
    return RoleMonitor(VoterListMonitor.of(THREE))


def accept(monitor: RoleMonitor, voters: str, ballot: Ballot, tenure: Tenure) -> None:
    for voter in voters:
        monitor.accepted(f"n{voter}", ballot, tenure)


def test_a_value_is_chosen_only_by_a_quorum():
    monitor = of_three()
    accept(monitor, "00", B, T1)
    assert not monitor.has_chosen(B, T1)
    accept(monitor, "1", B, T1)
    assert monitor.has_chosen(B, T1)


def test_a_fast_ballot_needs_the_fast_quorum():
    monitor = of_three()
    accept(monitor, "01", ZERO.fast, T1)
    assert not monitor.has_chosen(ZERO.fast, T1)
    accept(monitor, "2", ZERO.fast, T1)
    assert monitor.has_chosen(ZERO.fast, T1)


def test_votes_may_differ_in_a_fast_round_but_not_in_a_classic_one():
    monitor = of_three()
    accept(monitor, "0", ZERO.fast, T1)
    accept(monitor, "1", ZERO.fast, T1_OF_N1)
    accept(monitor, "0", B, T1)
    with pytest.raises(Violation, match="two values"):
        accept(monitor, "1", B, T1_OF_N1)


@pytest.mark.parametrize(
    ("second", "promise"),
    [
        (T1_OF_N1, "S1"),
        (VACANT, "S2: the term falls"),
        (Tenure(2, "n1", b"E1", b"E0"), "S2.*even"),
        (Tenure(3, None, b"R0", b""), "S2.*even"),
        (T2._replace(after=b"E9"), "does not follow"),
        (T3._replace(after=b"R0E9"), "two terms after"),
    ],
)
def test_a_second_choice_that_does_not_follow_from_the_first_is_rejected(second, promise):
    monitor = of_three()
    accept(monitor, "01", B, T1)
    with pytest.raises(Violation, match=promise):
        accept(monitor, "12", C, second)


def test_a_filled_tenure_names_the_vacancy_before_it():
    monitor = of_three()
    accept(monitor, "01", B, T1)
    accept(monitor, "12", C, T2)
    accept(monitor, "01", D, T3)
    other = of_three()
    accept(other, "12", C, T2)
    with pytest.raises(Violation, match="does not follow"):
        accept(other, "01", D, T3._replace(after=b"R9E0"))


# Electorates that change.

FIRST = first_voter_list(THREE)
OTHERS = majority_of(3, 4, 5)
JOINT = FIRST.joint_with(OTHERS.voter_set)


def voter_lists() -> VoterListMonitor:
    """Of three voters that have entered the first epoch."""
    monitor = VoterListMonitor(FIRST, (THREE, OTHERS, FIVE))
    for voter in ("n0", "n1", "n2"):
        enter(monitor, voter, FIRST)
    return monitor


def enter(monitor: VoterListMonitor, voter: str, record: VoterList) -> None:
    data = voter_list_codec.encode_record(record)
    monitor.entered(voter, record.epoch, voter_list_codec.digest(data), data)


def accept_record(monitor: VoterListMonitor, voters: str, record: VoterList, ballot: Ballot = B) -> None:
    digest = voter_list_codec.digest(voter_list_codec.encode_record(record))
    value = Tenure(record.epoch, digest.hex(), b"claim")
    for voter in voters:
        monitor.accepted(f"n{voter}", Register(ballot, ballot, value))


def test_a_voter_list_is_adopted_once_a_quorum_has_accepted_it_at_one_ballot():
    monitor = voter_lists()
    accept_record(monitor, "0", JOINT)
    accept_record(monitor, "1", JOINT, C)
    with pytest.raises(Violation, match="S5: n0 enters a record of epoch 2 that is not chosen"):
        enter(monitor, "n0", JOINT)
    monitor = voter_lists()
    accept_record(monitor, "01", JOINT)
    enter(monitor, "n0", JOINT)
    assert monitor.is_chosen(JOINT)
    assert monitor.newest == JOINT


def test_two_voter_lists_of_one_epoch_are_refused():
    monitor = voter_lists()
    accept_record(monitor, "01", JOINT)
    with pytest.raises(Violation, match="S5: two records of epoch 2 are chosen"):
        accept_record(monitor, "12", FIRST.joint_with(FIVE.voter_set), C)
    enter(monitor, "n0", JOINT)
    with pytest.raises(Violation, match="S5: n1 enters a record of epoch 2 that is not chosen"):
        enter(monitor, "n1", FIRST.joint_with(FIVE.voter_set))


@pytest.mark.parametrize(
    ("record", "why"),
    [
        (JOINT._replace(voter_sets=(FIVE.voter_set, OTHERS.voter_set)), "does not follow"),
        (JOINT._replace(voter_sets=(THREE.voter_set, majority_of(0, 1).voter_set)), "no coordinator wants"),
    ],
)
def test_a_voter_list_that_does_not_follow_its_predecessor_is_rejected(record, why):
    monitor = voter_lists()
    accept_record(monitor, "01", record)
    with pytest.raises(Violation, match=why):
        enter(monitor, "n0", record)


def test_no_voter_goes_back_to_an_older_epoch():
    monitor = voter_lists()
    accept_record(monitor, "01", JOINT)
    enter(monitor, "n0", JOINT)
    with pytest.raises(Violation, match="goes back"):
        enter(monitor, "n0", FIRST)


def in_joint_epoch() -> RoleMonitor:
    """All six voters are in the joint epoch."""
    monitor = voter_lists()
    accept_record(monitor, "01", JOINT)
    for number in range(6):
        enter(monitor, f"n{number}", JOINT)
    return RoleMonitor(monitor)


def test_a_choice_in_a_joint_epoch_needs_both_voter_sets():
    for voters, is_chosen in (("01", False), ("345", False), ("0134", True)):
        monitor = in_joint_epoch()
        accept(monitor, voters, B, VACANT)
        assert monitor.has_chosen(B, VACANT) is is_chosen, voters


def test_fast_votes_choose_nothing_in_a_joint_epoch():
    monitor = in_joint_epoch()
    accept(monitor, "012345", ZERO.fast, T1)
    assert not monitor.has_chosen(ZERO.fast, T1)


def test_votes_count_together_only_once_their_voters_are_in_the_same_epoch():
    known = voter_lists()
    monitor = RoleMonitor(known)
    accept_record(known, "01", JOINT)
    monitor.changed("n0", Register(B, B, VACANT))
    for number in range(1, 6):
        enter(known, f"n{number}", JOINT)
    accept(monitor, "134", B, VACANT)
    assert not monitor.has_chosen(B, VACANT)
    enter(known, "n0", JOINT)
    monitor.entered("n0", Register(B, B, VACANT))
    assert monitor.has_chosen(B, VACANT)


def test_entering_an_epoch_may_withdraw_a_fast_vote_and_change_nothing_else():
    base = Ballot(1, b"before--")
    vacancy = Tenure(2, None, b"vacant--")
    voted = Register(Ballot(3, b"stands--"), base.fast, vacancy.filled_by("n1", b"claim---"))
    withdrawn = voted._replace(accepted=base, tenure=vacancy)
    for entered, is_right in (
        (voted, True),
        (withdrawn, True),
        (withdrawn._replace(tenure=VACANT), False),
        (voted._replace(promised=base.fast), False),
        (voted._replace(accepted=base), False),
    ):
        monitor = RoleMonitor(voter_lists())
        monitor.changed("n0", Register(base, base, vacancy))
        monitor.changed("n0", voted)
        if is_right:
            monitor.entered("n0", entered)
            monitor.answered("n0", State(b"", b"", b"", 1, *voted))
        else:
            with pytest.raises(Violation, match=r"^S1: n0 enters an epoch"):
                monitor.entered("n0", entered)
