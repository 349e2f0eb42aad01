"""Scripted schedules in which the electorate changes, for bugs that random schedules seldom meet.

Under the shipped rules each ends well.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from polity_cli.consensus import operation
from polity_cli.consensus.operation import Purpose
from polity_cli.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from tests.simulation.scripted import Script, scenario
from tests.simulator.operations import SimChange


@scenario("3-5")
def a_promise_is_all_that_is_left_of_a_recall(script: Script) -> None:
    """n0 is cut off during the change, and accepts a recall there that was prepared before it."""
    recall = script.begin(Purpose.RECALL, 0, floor=4, hint=False)
    script.talk(recall, (0, 1), until=lambda: recall.state.phase is operation.Phase.ACCEPT)
    change = script.change(1)
    script.talk(change, (1, 2, 3, 4), until=lambda: change.state.electorate.is_joint)
    script.reach(recall, 0, back=False)
    script.talk(change, (1, 2, 3, 4))
    first = script.begin(Purpose.ELECT, 3)
    script.talk(first, (2, 3, 4))
    second = script.begin(Purpose.ELECT, 0)
    script.talk(second, (0, 1, 2, 3))
    script.judge()


@scenario("3-others")
def an_election_between_the_lists_and_the_joint_epoch(script: Script) -> None:
    """n0 does not hear of the change, and n1 votes for n0 as long as its epoch lets it."""
    change = script.change(2)
    script.talk(
        change,
        (1, 2, 3, 4, 5),
        until=lambda: change.state.electorate.is_joint and change.state.phase is Phase.PREPARE,
    )
    old = script.begin(Purpose.ELECT, 0)
    script.talk(old, (0, 1))
    script.talk(change, (1, 2, 3, 4, 5))
    new = script.begin(Purpose.ELECT, 4)
    script.talk(new, (3, 4, 5))
    script.judge()


@scenario("3-others")
def roles_meet_the_old_voters_only(script: Script) -> None:
    """While roles are carried over, only the old voters hear the coordinator."""
    old = script.begin(Purpose.ELECT, 0)
    script.talk(old, (0, 1, 2))
    change = script.change(2)
    everybody = range(6)
    script.talk(change, everybody, until=lambda: change.state.phase is Phase.CARRY)
    script.talk(change, (0, 1, 2), until=lambda: change.state.phase is Phase.PREPARE)
    script.lose(change)
    script.talk(change, everybody)
    new = script.begin(Purpose.ELECT, 4)
    script.talk(new, (3, 4, 5))
    script.judge()


@scenario("1-3")
def new_voters_alone_accept_in_a_joint_epoch(script: Script) -> None:
    """What n1 and n2 accept from n0 in the joint epoch is chosen in the next one."""
    change = script.change(0)
    script.talk(
        change,
        (0, 1, 2),
        until=lambda: change.state.electorate.is_joint and change.state.phase is Phase.PREPARE,
    )
    first = script.begin(Purpose.ELECT, 0, floor=2, hint=False)
    script.talk(first, (0, 2), until=lambda: first.state.phase is operation.Phase.ACCEPT)
    second = script.begin(Purpose.ELECT, 2, floor=3, hint=False)
    script.talk(second, (0, 1), until=lambda: second.state.phase is operation.Phase.PREPARE)
    script.reach(second, 0, back=False)
    script.reach(first, 1, 2, back=False)
    script.talk(second, (0, 2), until=lambda: second.state.phase is operation.Phase.ACCEPT)
    script.reach(second, 0, back=False)
    script.talk(change, (0, 1, 2))
    script.talk(first, (1, 2))
    script.talk(second, (0, 2))
    script.judge()


@scenario("7-4")
def those_that_list_nothing_are_a_fast_quorum_later(script: Script) -> None:
    """n4, n5 and n6 voted for n0: three of seven voters, but a fast quorum of the four that stay."""
    everybody = range(7)
    first = script.begin(Purpose.ELECT, 0)
    script.reach(first, 4, 5, 6, back=False)
    change = script.change(0)
    script.talk(change, everybody, until=lambda: change.state.phase is Phase.LIST)
    script.talk(change, (0, 1, 2, 3), until=lambda: change.state.phase is Phase.PREPARE)
    second = script.begin(Purpose.ELECT, 3, floor=3, hint=False)
    script.talk(second, (0, 1, 2, 3, 4, 5), until=lambda: second.state.phase is operation.Phase.ACCEPT)
    script.reach(second, 3, back=False)
    script.talk(change, everybody)
    script.talk(first, (4, 5, 6))
    script.talk(second, (3, 4, 5))
    script.judge()


@scenario("5-3")
def a_coordinator_meets_two_accepted_records(script: Script) -> None:
    """n0 has accepted a record that was not chosen, and n2 the one that was, at a higher ballot."""
    first = script.change(0)
    script.talk(first, (0, 1, 2), until=lambda: first.state.phase is Phase.ACCEPT)
    script.reach(first, 0, back=False)
    second = script.change(4, target=2)
    script.talk(second, (2, 3, 4), until=lambda: second.state.phase is Phase.ENTER)
    third = script.change(1, target=2)
    script.talk(third, (0, 1, 2), until=lambda: third.state.phase is Phase.ENTER)
    script.judge()


def _forget_another_role(script: Script, floor: int = 0) -> None:
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0, role="typo", floor=floor), (0, 1, 2))


@scenario("3-4")
def a_dead_coordinator_leaves_a_horizon_with_one_voter(script: Script) -> None:
    """n3 has accepted a horizon, but the record is chosen without it. Then two nodes stand for a new name."""
    _forget_another_role(script)
    first = script.change(0, floor=50)
    script.talk(
        first, (0, 1, 3), until=lambda: first.state.electorate.is_joint and first.state.phase is Phase.ACCEPT
    )
    script.reach(first, 3, back=False)
    first.stop()
    script.talk(script.begin(Purpose.ELECT, 0, role="typo"), (0, 1, 2))
    second = script.change(1, known=first.state.electorate, floor=50)
    script.talk(second, (0, 1, 2), until=lambda: second.state.phase is Phase.ENTER)
    script.talk(second, range(4))
    script.talk(script.begin(Purpose.ELECT, 0), (0, 1, 2))
    script.talk(script.begin(Purpose.ELECT, 3), (1, 2, 3))
    script.judge()


@scenario("3-others")
def a_late_announcement_reaches_a_voter_that_has_listed(script: Script) -> None:
    """n0 and n3 have listed without a trace of the forgotten role, and then hear of its last holder.

    n2 and n5 have missed the ballots of the change. n2's clock is behind: its ballots are below the horizon.
    """
    _forget_another_role(script, floor=30)
    script.talk(script.elect(1), (1, 2))
    change = script.change(0, floor=50)
    script.talk(change, (0, 1, 3, 4), until=lambda: change.state.phase is Phase.LIST)
    query = script.query(1)
    script.talk(query, (1, 2, 4, 5))
    for purpose in (Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 1), (1, 2, 4, 5))
    script.talk(change, (0, 1, 3, 4), until=lambda: change.state.phase is Phase.PREPARE)
    script.announce(query, 0, 3)
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.ELECT):
        script.talk(script.begin(purpose, 2), (0, 2, 3, 5))
    script.talk(change, range(6))
    script.talk(script.elect(4), (3, 4, 5))
    script.judge()


@scenario("3-others")
def an_election_in_doubt_is_above_the_horizon(script: Script) -> None:
    """n3 has accepted term 1 and n4 has promised its ballot, but n5 takes the horizon for the role."""
    _forget_another_role(script)
    change = script.change(0, floor=50)
    script.talk(change, range(6), until=lambda: _is_about_to_end(change))
    election = script.begin(Purpose.ELECT, 0, floor=60)
    script.talk(election, (0, 1, 3, 4), until=lambda: election.state.phase is operation.Phase.ACCEPT)
    script.reach(election, 0, 3, back=False)
    election.stop()
    script.talk(change, range(6))
    script.talk(script.query(5), (4, 5))
    script.talk(script.query(3), (3, 4))
    script.judge()


@scenario("5-3")
def a_list_meets_a_horizon_that_is_not_entered_yet(script: Script) -> None:
    """Only n1 has accepted that some roles are forgotten, and the horizon completes that.

    n2 and n4 still store the vacancies before that, and n0 knows neither the roles nor the horizon.
    """
    for role in ("a", "b", "c"):  # with fewer open roles, a list does not ask for the horizons
        script.talk(script.begin(Purpose.ELECT, 1, role=role), (1, 2, 4))
        recall = script.begin(Purpose.RECALL, 1, role=role)
        script.talk(recall, (1, 2, 4))
        script.announce(recall, 2)
        op = script.begin(Purpose.FORGET, 1, role=role)
        script.talk(op, (1, 2, 4), until=lambda op=op: op.state.phase is operation.Phase.ACCEPT)
        script.reach(op, 1, back=False)
        op.stop()
    change = script.change(0, floor=50)
    script.talk(change, (0, 1, 3), until=lambda: _is_about_to_end(change))
    script.talk(change, (1, 2, 4), until=lambda: change.state.phase is Phase.ENTER)
    script.talk(script.begin(Purpose.QUERY, 1, role="a"), (1, 2, 4))
    script.list_roles(0, 2, 4)
    script.judge()


def a_rival_leaves_a_horizon(
    script: Script,
    listing: tuple[int, ...],
    promising: tuple[int, ...],
    meanwhile: Callable[[], None] = lambda: None,
) -> None:
    """A change carries a held role over, which the `listing` voters then forget. It ends without a horizon.

    Before the voters hear of that, a rival raises one, and dies when only the last of those that are
    `promising` has accepted it. Further changes begin in the new epoch.
    """
    both = sorted({*listing, *promising})
    first = script.change(0, floor=50)
    script.talk(first, both, until=lambda: any(carry.tenures for carry in first.state.carries))
    carried = [script.answer(first, voter) for voter in both]
    for purpose in (Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0), listing)
    meanwhile()
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0, role="typo", floor=60), listing)
    script.set_clocks(70)
    for answer in carried:
        script.deliver(answer)
    script.talk(first, promising, until=lambda: first.state.phase is Phase.ENTER)
    rival = script.change(1, known=first.state.electorate, floor=80)
    script.talk(rival, listing, until=lambda: _is_about_to_end(rival))
    script.lose(rival)
    script.talk(rival, promising, until=lambda: rival.state.phase is Phase.ACCEPT)
    script.reach(rival, promising[-1], back=False)
    rival.stop()
    script.lose(first)
    script.talk(first, range(9))
    script.first = first.state.electorate


def _n3_and_n5_are_elected(script: Script) -> None:
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.ELECT):
        script.talk(script.begin(purpose, 3), (3, 4))
    script.talk(script.elect(5), (4, 5))
    script.judge()


@scenario("3-others")
def only_new_voters_know_that_a_forgotten_role_came_back(script: Script) -> None:
    """What n3 and n4 have accepted is chosen in the next epoch, so no horizon may stand for the role."""

    def elect() -> None:
        election = script.elect(3)
        script.talk(election, range(6), until=lambda: election.state.phase is operation.Phase.ACCEPT)
        script.reach(election, 3, 4, back=False)
        election.stop()

    script.talk(script.elect(0), (0, 1, 2))
    a_rival_leaves_a_horizon(script, (0, 1, 3, 5), (0, 1, 4, 5), elect)
    _n3_and_n5_are_elected(script)


@scenario("3-others")
def no_new_voter_has_both_forgotten_a_role_and_promised_the_horizon(script: Script) -> None:
    """n3 misses the last ballots of both coordinators, and n4 has missed that the role was forgotten."""
    script.talk(script.elect(0), (0, 1, 2))
    a_rival_leaves_a_horizon(script, (0, 1, 3, 5), (0, 1, 4, 5))
    _n3_and_n5_are_elected(script)


@scenario("5-3")
def a_voter_lists_after_it_deleted_a_role_below_a_horizon_of_its_own(script: Script) -> None:
    """Only n1 has the horizon. It lists in the next change, and falls silent. n2 and n4 know no role."""
    knowing = (0, 3, 1)
    script.talk(script.elect(0), knowing)
    script.reach(script.recall(0), 0, back=False)  # so the role has to be carried over
    a_rival_leaves_a_horizon(script, knowing, knowing)
    change = script.change(2, target=2, floor=90)
    script.talk(change, (0, 2), until=lambda: change.state.phase is Phase.ENTER)
    script.talk(change, (1, 2, 4), until=lambda: _is_about_to_end(change))
    script.lose(change)
    script.talk(change, (0, 2, 4))
    script.talk(script.elect(4), (2, 4))
    script.judge()


def _is_about_to_end(change: SimChange) -> bool:
    return change.state.electorate.is_joint and change.state.phase is Phase.PREPARE


def an_election_goes_on_while_the_electorate_changes(script: Script, steps: int) -> bool:
    """An election gets promises in the first epoch, and goes on after so many steps of the change.

    Returns False if the change was over by then.
    """
    everybody = range(6)
    old = script.begin(Purpose.ELECT, 0, hint=False, floor=4)
    script.talk(old, (0, 1), until=lambda: old.state.phase is operation.Phase.ACCEPT)
    change = script.change(2)
    remaining = count(steps, -1)
    script.talk(change, everybody, until=lambda: next(remaining) <= 0)
    was_active = change.is_active
    script.talk(old, everybody)
    script.talk(change, everybody)
    for home, voters in ((4, (3, 4)), (5, (4, 5))):
        script.talk(script.begin(Purpose.ELECT, home), voters)
    script.judge()
    return was_active
