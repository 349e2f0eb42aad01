"""Scripted schedules in which the voter list changes, for bugs that random schedules seldom meet.

Under the shipped rules each ends well.
"""

from itertools import count

from polity_cli.core.consensus import operation
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from tests.proofs.simulation.scripted import Script, scenario


@scenario("3-5")
def a_promise_is_all_that_is_left_of_a_recall(script: Script) -> None:
    """n0 is cut off during the change, and accepts a recall there that was prepared before it."""
    recall = script.begin(Purpose.RECALL, 0, floor=4, hint=False)
    script.talk(recall, (0, 1), until=lambda: recall.state.phase is operation.OperationPhase.ACCEPT)
    change = script.change(1)
    script.talk(change, (1, 2, 3, 4), until=lambda: change.state.voter_list.is_joint)
    script.reach(recall, 0, back=False)
    script.talk(change, (1, 2, 3, 4))
    first = script.begin(Purpose.ELECT, 3)
    script.talk(first, (2, 3, 4))
    second = script.begin(Purpose.ELECT, 0)
    script.talk(second, (0, 1, 2, 3))
    script.evaluate()


@scenario("3-others")
def an_election_between_the_lists_and_the_joint_epoch(script: Script) -> None:
    """n0 does not hear of the change, and n1 votes for n0 as long as its epoch lets it."""
    change = script.change(2)
    script.talk(
        change,
        (1, 2, 3, 4, 5),
        until=lambda: change.state.voter_list.is_joint and change.state.phase is Phase.PREPARE,
    )
    old = script.begin(Purpose.ELECT, 0)
    script.talk(old, (0, 1))
    script.talk(change, (1, 2, 3, 4, 5))
    new = script.begin(Purpose.ELECT, 4)
    script.talk(new, (3, 4, 5))
    script.evaluate()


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
    script.evaluate()


@scenario("1-3")
def new_voters_alone_accept_in_a_joint_epoch(script: Script) -> None:
    """What n1 and n2 accept from n0 in the joint epoch is chosen in the next one."""
    change = script.change(0)
    script.talk(
        change,
        (0, 1, 2),
        until=lambda: change.state.voter_list.is_joint and change.state.phase is Phase.PREPARE,
    )
    first = script.begin(Purpose.ELECT, 0, floor=2, hint=False)
    script.talk(first, (0, 2), until=lambda: first.state.phase is operation.OperationPhase.ACCEPT)
    second = script.begin(Purpose.ELECT, 2, floor=3, hint=False)
    script.talk(second, (0, 1), until=lambda: second.state.phase is operation.OperationPhase.PREPARE)
    script.reach(second, 0, back=False)
    script.reach(first, 1, 2, back=False)
    script.talk(second, (0, 2), until=lambda: second.state.phase is operation.OperationPhase.ACCEPT)
    script.reach(second, 0, back=False)
    script.talk(change, (0, 1, 2))
    script.talk(first, (1, 2))
    script.talk(second, (0, 2))
    script.evaluate()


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
    script.talk(
        second, (0, 1, 2, 3, 4, 5), until=lambda: second.state.phase is operation.OperationPhase.ACCEPT
    )
    script.reach(second, 3, back=False)
    script.talk(change, everybody)
    script.talk(first, (4, 5, 6))
    script.talk(second, (3, 4, 5))
    script.evaluate()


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
    script.evaluate()


def an_election_goes_on_while_the_voter_list_changes(script: Script, steps: int) -> bool:
    """An election gets promises in the first epoch, and goes on after so many steps of the change.

    Returns False if the change was over by then.
    """
    everybody = range(6)
    old = script.begin(Purpose.ELECT, 0, hint=False, floor=4)
    script.talk(old, (0, 1), until=lambda: old.state.phase is operation.OperationPhase.ACCEPT)
    change = script.change(2)
    remaining = count(steps, -1)
    script.talk(change, everybody, until=lambda: next(remaining) <= 0)
    was_active = change.is_active
    script.talk(old, everybody)
    script.talk(change, everybody)
    for home, voters in ((4, (3, 4)), (5, (4, 5))):
        script.talk(script.begin(Purpose.ELECT, home), voters)
    script.evaluate()
    return was_active
