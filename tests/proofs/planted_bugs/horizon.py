"""Bugs in the rules for old horizons. Those horizons come from `tests/proofs/simulator/raising/`."""

from polity_cli.core.consensus import acceptor, horizon, listing, tally
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.tenure import VACANT, Tenure, is_joint_epoch
from polity_cli.core.voter import handler
from tests.proofs.model.reconfiguration.cases import COMES_BACK, DELETED, FORGOTTEN, MISSED, NEW_NAME
from tests.proofs.model.ways import BOTH
from tests.proofs.planted_bugs.checks import Directed, ModelCheck, RandomScripts
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import horizon_scenarios
from tests.proofs.simulator.memory_ledger import MemoryLedger


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def a_forgotten_role_may_be_filled_below_the_horizon(patch):
    """Voters promise nothing for it when they have listed it."""
    shipped = acceptor.receive
    patch.setattr(
        acceptor,
        "receive",
        lambda me, register, message, held=(), promised=ZERO: shipped(me, register, message, held),
    )


@bug(Directed(horizon_scenarios.a_dead_coordinator_leaves_a_horizon_with_one_voter))
def promises_for_unused_roles_end_with_the_joint_epoch(patch):
    shipped = acceptor.receive

    def receive(me, register, message, held=(), promised=ZERO):
        return shipped(me, register, message, held, promised if is_joint_epoch(me.epoch) else ZERO)

    patch.setattr(acceptor, "receive", receive)


@bug(Directed(horizon_scenarios.a_late_announcement_reaches_a_voter_that_has_listed))
def an_announcement_ends_the_promise_for_an_unused_role(patch):
    shipped = acceptor.receive

    def receive(me, register, message, held=(), promised=ZERO):
        return shipped(me, register, message, held, ZERO if isinstance(message, Announce) else promised)

    patch.setattr(acceptor, "receive", receive)


@bug(
    ModelCheck(MISSED, "S2"),
    Directed(horizon_scenarios.a_forgotten_role_stays_above_a_rivals_horizon_through_the_next_change),
)
def a_tombstone_is_settled_like_any_role(patch):
    """A new voter that has not listed may still show a holder, and so promise nothing for the role."""
    patch.setattr(horizon, "may_skip_tombstones", lambda joint, listing: True)


@bug(
    ModelCheck(DELETED, "S3"),
    Directed(horizon_scenarios.a_voter_lists_after_it_deleted_a_role_below_a_horizon_of_its_own),
)
def a_coordinator_learns_only_the_horizons_of_those_that_promise(patch):
    patch.setattr(horizon.NextHorizon, "after_lists", lambda self, voter_list, listing: self)


@bug(ModelCheck(DELETED, "S3"))
def a_horizon_is_not_handed_on(patch):
    patch.setattr(horizon.NextHorizon, "sent_in", lambda self, voter_list: ZERO)


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def a_horizon_is_accepted_against_a_promise(patch):
    """An operation with that promise was told of the role as it was before."""
    patch.setattr(MemoryLedger, "has_promised", lambda self, ballot: False)


@bug(ModelCheck(FORGOTTEN, "S2"), RandomScripts())
def terms_begin_anew_after_a_role_was_forgotten(patch):
    def vacancy(ballot):
        return VACANT if ballot == ZERO else Tenure(2, None, bytes(8))

    patch.setattr(horizon, "vacancy", vacancy)


@bug(ModelCheck(FORGOTTEN, "S"))
def a_horizon_is_only_a_lowest_term(patch):
    """It applies to roles that a voter lacks, and outbids nothing that the voter still stores."""
    shipped = horizon.applied
    patch.setattr(horizon, "applied", lambda register, *horizons: register or shipped(None, *horizons))


@bug(ModelCheck(NEW_NAME, "S3"), Directed(horizon_scenarios.an_election_in_doubt_is_above_the_horizon))
def a_horizon_is_confirmed_for_every_role(patch):
    patch.setattr(tally, "NO_CLAIM", None)


@bug(Directed(horizon_scenarios.a_list_meets_a_horizon_that_is_not_entered_yet))
def lists_show_registers_as_they_are_stored(patch):
    patch.setattr(handler, "_with_horizon", lambda registers, _: tuple(registers))


@bug(ModelCheck(COMES_BACK.by(BOTH), "S3: a list"), RandomScripts())
def a_voter_that_does_not_list_a_role_has_never_heard_of_it(patch):
    """It may have deleted the role, whose old holder another voter still lists."""
    shipped = listing.read

    def read(answers, voter_list, without_horizon=(), **rest):
        return shipped(answers, voter_list, [it.voter for it in answers], **rest)

    patch.setattr(listing, "read", read)
