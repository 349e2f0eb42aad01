"""Bugs in the horizon of forgotten roles."""

from __future__ import annotations

from polity_cli.consensus import acceptor, horizon, inventory, listing, next_record, tally
from polity_cli.consensus.ballot import MAX_ROUND, ZERO, Ballot
from polity_cli.consensus.messages import Announce, BallotList
from polity_cli.consensus.tenure import VACANT, Tenure, is_joint_epoch
from polity_cli.voter import handler
from tests.model.reconfiguration.cases import COMES_BACK, FORGOTTEN, NEW_NAME, OVERLOOKED
from tests.model.ways import BOTH
from tests.planted_bugs.checks import Directed, ModelCheck, RandomScripts
from tests.planted_bugs.registry import bug
from tests.simulation import reconfiguration_scenarios
from tests.simulator.memory_ledger import MemoryLedger


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def a_forgotten_role_may_be_filled_below_the_horizon(patch):
    """Voters promise nothing for it when they have listed it."""
    shipped = acceptor.receive
    patch.setattr(
        acceptor,
        "receive",
        lambda me, register, message, held=(), promised=ZERO: shipped(me, register, message, held),
    )


@bug(Directed(reconfiguration_scenarios.a_dead_coordinator_leaves_a_horizon_with_one_voter))
def promises_for_unused_roles_end_with_the_joint_epoch(patch):
    shipped = acceptor.receive

    def receive(me, register, message, held=(), promised=ZERO):
        return shipped(me, register, message, held, promised if is_joint_epoch(me.epoch) else ZERO)

    patch.setattr(acceptor, "receive", receive)


@bug(Directed(reconfiguration_scenarios.a_late_announcement_reaches_a_voter_that_has_listed))
def an_announcement_ends_the_promise_for_an_unused_role(patch):
    shipped = acceptor.receive

    def receive(me, register, message, held=(), promised=ZERO):
        return shipped(me, register, message, held, ZERO if isinstance(message, Announce) else promised)

    patch.setattr(acceptor, "receive", receive)


def _change_lists_of_new_voters(patch, changed):
    shipped = inventory.read

    def read(answers, electorate):
        new = {v: it for v, it in answers.items() if not electorate.current.node_of(v)}
        lists = {v: changed(it) for v, it in new.items() if isinstance(it, BallotList)}
        return shipped(answers | lists, electorate)

    patch.setattr(inventory, "read", read)


@bug(Directed(reconfiguration_scenarios.only_new_voters_know_that_a_forgotten_role_came_back))
def only_old_voters_say_that_a_role_is_forgotten(patch):
    _change_lists_of_new_voters(patch, lambda answer: answer._replace(roles=()))


@bug(Directed(reconfiguration_scenarios.no_new_voter_has_both_forgotten_a_role_and_promised_the_horizon))
def only_old_voters_promise_the_horizon_before_they_list(patch):
    high = Ballot(MAX_ROUND, b"")
    _change_lists_of_new_voters(patch, lambda answer: answer._replace(promised=high))


@bug(Directed(reconfiguration_scenarios.a_voter_lists_after_it_deleted_a_role_below_a_horizon_of_its_own))
def a_coordinator_learns_only_the_horizons_of_those_that_promise(patch):
    shipped = next_record.on_state
    patch.setattr(
        next_record, "on_state", lambda change, *rest: shipped(change._replace(unheard=frozenset()), *rest)
    )


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def a_horizon_is_accepted_against_a_promise(patch):
    """An operation with that promise was told of the role as it was before."""
    patch.setattr(MemoryLedger, "has_promised", lambda self, ballot: False)


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def terms_begin_anew_after_a_role_was_forgotten(patch):
    def vacancy(ballot):
        return VACANT if ballot == ZERO else Tenure(2, None, bytes(8))

    patch.setattr(horizon, "vacancy", vacancy)


@bug(ModelCheck(OVERLOOKED, "S2"))
def a_settled_role_below_the_horizon_is_not_carried_over(patch):
    shipped = inventory.to_carry

    def to_carry(pages, above, least):
        high = Ballot(MAX_ROUND, b"")
        roles = [it if it.settled is None else it._replace(settled=high) for it in pages.roles]
        return shipped(pages._replace(roles=tuple(roles)), above, least)

    patch.setattr(inventory, "to_carry", to_carry)


@bug(
    ModelCheck(NEW_NAME, "S3"), Directed(reconfiguration_scenarios.an_election_in_doubt_is_above_the_horizon)
)
def a_horizon_is_confirmed_for_every_role(patch):
    patch.setattr(tally, "NO_CLAIM", None)


@bug(Directed(reconfiguration_scenarios.a_list_meets_a_horizon_that_is_not_entered_yet))
def lists_show_registers_as_they_are_stored(patch):
    patch.setattr(handler, "_with_horizon", lambda registers, _: tuple(registers))


@bug(ModelCheck(COMES_BACK.by(BOTH), "S3: a list"), RandomScripts())
def a_voter_that_does_not_list_a_role_has_never_heard_of_it(patch):
    """It may have deleted the role, whose old holder another voter still lists."""
    shipped = listing.read

    def read(answers, electorate, without_horizon=(), **rest):
        return shipped(answers, electorate, [it.voter for it in answers], **rest)

    patch.setattr(listing, "read", read)
