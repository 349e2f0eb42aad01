"""Scripted schedules in which a coordinator of commit 290e780 leaves a horizon.

Under the shipped rules each ends well.
"""

from collections.abc import Callable

from polity_cli.core.consensus import operation
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from tests.proofs.simulation.scripted import Script, scenario
from tests.proofs.simulator.operations import SimChange
from tests.proofs.simulator.voter_lists import enter


def _forget_another_role(script: Script, floor: int = 0) -> None:
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0, role="typo", floor=floor), (0, 1, 2))


@scenario("3-4")
def a_dead_coordinator_leaves_a_horizon_with_one_voter(script: Script) -> None:
    """n3 has accepted a horizon, but the record is chosen without it. Then two nodes stand for a new name."""
    _forget_another_role(script)
    first = script.change(0, floor=50, raises=True)
    script.talk(
        first, (0, 1, 3), until=lambda: first.state.voter_list.is_joint and first.state.phase is Phase.ACCEPT
    )
    script.reach(first, 3, back=False)
    first.stop()
    script.talk(script.begin(Purpose.ELECT, 0, role="typo"), (0, 1, 2))
    second = script.change(1, known=first.state.voter_list, floor=50)
    script.talk(second, (0, 1, 2), until=lambda: second.state.phase is Phase.ENTER)
    script.talk(second, range(4))
    script.talk(script.begin(Purpose.ELECT, 0), (0, 1, 2))
    script.talk(script.begin(Purpose.ELECT, 3), (1, 2, 3))
    script.evaluate()


@scenario("3-others")
def a_late_announcement_reaches_a_voter_that_has_listed(script: Script) -> None:
    """n0 and n3 have listed without a trace of the forgotten role, and then hear of its last holder.

    n2 and n5 have missed the ballots of the change. n2's clock is behind: its ballots are below the horizon.
    """
    _forget_another_role(script, floor=30)
    script.talk(script.elect(1), (1, 2))
    change = script.change(0, floor=50, raises=True)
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
    script.evaluate()


@scenario("3-others")
def an_election_in_doubt_is_above_the_horizon(script: Script) -> None:
    """n3 has accepted term 1 and n4 has promised its ballot, but n5 takes the horizon for the role."""
    _forget_another_role(script)
    change = script.change(0, floor=50, raises=True)
    script.talk(change, range(6), until=lambda: is_about_to_end(change))
    election = script.begin(Purpose.ELECT, 0, floor=60)
    script.talk(election, (0, 1, 3, 4), until=lambda: election.state.phase is operation.OperationPhase.ACCEPT)
    script.reach(election, 0, 3, back=False)
    election.stop()
    script.talk(change, range(6))
    script.talk(script.query(5), (4, 5))
    script.talk(script.query(3), (3, 4))
    script.evaluate()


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
        script.talk(op, (1, 2, 4), until=lambda op=op: op.state.phase is operation.OperationPhase.ACCEPT)
        script.reach(op, 1, back=False)
        op.stop()
    change = script.change(0, floor=50, raises=True)
    script.talk(change, (0, 1, 3), until=lambda: is_about_to_end(change))
    script.talk(change, (1, 2, 4), until=lambda: change.state.phase is Phase.ENTER)
    script.talk(script.begin(Purpose.QUERY, 1, role="a"), (1, 2, 4))
    script.list_roles(0, 2, 4)
    script.evaluate()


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
    first = script.change(0, floor=50, raises=True)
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
    rival = script.change(1, known=first.state.voter_list, floor=80, raises=True)
    script.talk(rival, listing, until=lambda: is_about_to_end(rival))
    script.lose(rival)
    script.talk(rival, promising, until=lambda: rival.state.phase is Phase.ACCEPT)
    script.reach(rival, promising[-1], back=False)
    rival.stop()
    script.lose(first)
    script.talk(first, range(9))
    script.first = first.state.voter_list


def _n3_and_n5_are_elected(script: Script) -> None:
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.ELECT):
        script.talk(script.begin(purpose, 3), (3, 4))
    script.talk(script.elect(5), (4, 5))
    script.evaluate()


@scenario("3-others")
def only_new_voters_know_that_a_forgotten_role_came_back(script: Script) -> None:
    """What n3 and n4 have accepted is chosen in the next epoch, so no horizon may stand for the role."""

    def elect() -> None:
        election = script.elect(3)
        script.talk(election, range(6), until=lambda: election.state.phase is operation.OperationPhase.ACCEPT)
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
    script.talk(change, (1, 2, 4), until=lambda: is_about_to_end(change))
    script.lose(change)
    script.talk(change, (0, 2, 4))
    script.talk(script.elect(4), (2, 4))
    script.evaluate()


@scenario("5-3-7")
def a_forgotten_role_stays_above_a_rivals_horizon_through_the_next_change(script: Script) -> None:
    """n3 and n4 have missed that the role was forgotten, and n6 and n7 miss the ballots of the second change.

    All that list for that change show one tombstone. Yet these four could fill the role below n5's horizon.
    """
    script.talk(script.elect(0), (0, 3, 4))
    a_rival_leaves_a_horizon(script, (0, 1, 2, 5), (0, 1, 2, 5))
    query = script.query(0)
    script.talk(query, (0, 1))
    for node in (6, 7):
        enter(script.net.ledger(f"n{node}"), script.first)
        script.announce(query, node)
    change = script.change(0, target=2, floor=90)
    script.talk(change, (0, 1), until=lambda: change.state.phase is Phase.ENTER)
    script.lose(change)
    script.talk(change, (0, 1, 2, 6, 7), until=lambda: change.state.phase is Phase.PREPARE)
    script.talk(change, range(5), until=lambda: change.state.phase is Phase.ENTER)
    script.lose(change)
    script.talk(change, range(8))
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.ELECT):
        script.talk(script.begin(purpose, 6), (3, 4, 6, 7))
    late = script.elect(5)
    script.talk(late, (4, 5, 6, 7))
    script.expect(late, Verdict.LOST, 7)


def is_about_to_end(change: SimChange) -> bool:
    return change.state.voter_list.is_joint and change.state.phase is Phase.PREPARE
