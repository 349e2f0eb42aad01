"""Bugs that show only on the direct way, or only with both ways together.

A test explores their cases with fewer ways too, and must find nothing there.
"""

from polity_cli.core.consensus import carry_over, inventory, listing, proposer, reconfiguration
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.proofs.model.operations.small_cases import ONE_ELECTION, TRANSFER
from tests.proofs.model.operations.transitions import NOT_MESSAGES
from tests.proofs.model.reconfiguration.cases import AHEAD, CROWD
from tests.proofs.model.ways import BOTH, DIRECT
from tests.proofs.planted_bugs.checks import ModelCheck
from tests.proofs.planted_bugs.registry import bug

# The direct way.


@bug(ModelCheck(ONE_ELECTION.by(DIRECT), "S3"))
def at_a_quick_pace_a_quorum_of_votes_wins(patch):
    shipped = proposer._decided

    def decided(op):
        with patch.context() as quick:
            if op.pace.grace_s < RetryTiming().grace_s:
                quick.setattr(VoterList, "is_fast_quorum", VoterList.is_quorum)
            return shipped(op)

    patch.setattr(proposer, "_decided", decided)


@bug(ModelCheck(TRANSFER.by(DIRECT), "S3", assume=NOT_MESSAGES))
def an_agent_does_not_save_an_acceptance(patch):
    shipped = handler.respond

    def respond(ledger, message, serial_entries, reply_bytes):
        before = dict(ledger._registers)
        reply = shipped(ledger, message, serial_entries, reply_bytes)
        if isinstance(message, m.Accept) and reply_bytes > codec.RESPONSE_BYTES:
            ledger._registers = before
        return reply

    patch.setattr(handler, "respond", respond)


@bug(ModelCheck(AHEAD.by(DIRECT), "S"))
def a_role_that_was_carried_ahead_is_not_carried_again(patch):
    """It may have changed since, among voters that leave."""
    shipped = reconfiguration._carry_next

    def carry_next(change, *rest):
        roles = tuple(it for it in change.roles.waiting if it[1] not in change.roles.carried)
        return shipped(change.with_roles(waiting=roles), *rest)

    patch.setattr(reconfiguration, "_carry_next", carry_next)


@bug(ModelCheck(AHEAD.by(DIRECT), "S"))
def the_voters_that_stay_carry_roles_ahead_alone(patch):
    def deciding(change):
        return (
            change.voter_list._replace(voter_sets=(change.target,) * 2)
            if change.roles.is_ahead
            else change.voter_list
        )

    patch.setattr(Reconfiguration, "deciding", property(deciding))


# Both ways.


def _as_if_complete(answers):
    """If one answer is complete, the same answers as if all were."""
    return answers if all(it.more for it in answers) else [it._replace(more=False) for it in answers]


@bug(ModelCheck(CROWD.by(BOTH), "S"))
def a_coordinator_stops_at_the_first_complete_list(patch):
    """Another voter may have answered by Serf, with the first page of a longer list."""
    shipped = inventory.read

    def read(answers, *rest):
        return shipped(dict(zip(answers, _as_if_complete([*answers.values()]), strict=True)), *rest)

    patch.setattr(inventory, "read", read)


@bug(ModelCheck(CROWD.by(BOTH), "S3: a list"))
def a_list_of_roles_stops_at_the_first_complete_answer(patch):
    shipped = listing.read
    patch.setattr(listing, "read", lambda answers, *rest: shipped(_as_if_complete(answers), *rest))


@bug(ModelCheck(CROWD.by(BOTH), "S"))
def a_second_answer_only_says_whether_a_list_goes_on(patch):
    """The first one came by Serf, and has fewer roles."""
    shipped = reconfiguration._on_list

    def on_list(change, answer, *rest):
        return shipped(
            change, dict(change.roles.lists).get(answer.voter, answer)._replace(more=answer.more), *rest
        )

    patch.setattr(reconfiguration, "_on_list", on_list)


@bug(ModelCheck(CROWD.by(BOTH), "S"))
def each_part_of_a_message_begins_with_the_first_tenure(patch):
    """A message has parts if the direct way was lost after its roles were prepared."""
    shipped = carry_over.messages

    def messages(change, carry):
        return tuple(
            it._replace(tenures=tuple(zip(dict(it.tenures), carry.tenures, strict=False)))
            if isinstance(it, m.AcceptMany)
            else it
            for it in shipped(change, carry)
        )

    patch.setattr(carry_over, "messages", messages)
