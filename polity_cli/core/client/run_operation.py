"""Runs one operation on a role until it is decided or times out."""

from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.client.broadcast import Broadcaster, Sent, warning
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import proposer
from polity_cli.core.consensus.machine import Machine
from polity_cli.core.consensus.operation import Order, Outcome, Proposer, Verdict
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.errors import SerfError
from polity_cli.system.clock import Deadline, monotonic


def run_operation(
    voters: Broadcaster,
    order: Order,
    voter_list: VoterList,
    *,
    local: m.Register | None,
    deadline: Deadline,
    at_least_of: Callable[[VoterList], int] | None = None,
    probe: VacancyProbe | None = None,
) -> Outcome:
    """Run an election, a recall, a transfer or a query, and announce the tenure that was chosen.

    `at_least_of` says how many votes are wanted if the operation continues with a newer voter list. Raises
    TwoPolities if a voter of another cluster has answered, whatever the outcome. That error says what was
    decided, or that the operation may still take effect.
    """
    voters.start()
    started_s = monotonic()
    alive = voters.alive(voter_list.voters)
    voters.allow_slow_agent(deadline)
    first = proposer.start(
        order, voter_list, local=local, alive=alive, now_s=monotonic(), rng=voters.rng, pace=voters.pace()
    )
    machine: Machine[Proposer] = proposer
    if probe is not None:
        machine = probe
        first = probe.add_extra_read(first, voters.rng)

    def adjust(op: Proposer) -> Proposer:
        if at_least_of is not None and op.voter_list != voter_list:
            op = op._replace(order=order._replace(at_least=at_least_of(op.voter_list)))
        return op._replace(pace=voters.pace())

    op = voters.drive(
        machine,
        first,
        deadline,
        cluster_id=voter_list.polity,
        unsent=Proposer(order, voter_list, first.state.pace, alive),
        adjust=adjust,
        advice="check the result with `polity who`",
    )
    assert op.outcome is not None
    is_unfinished = not order.fills_vacancy and op.outcome.verdict is Verdict.VACANT
    if voters.on_outcome is not None and not is_unfinished:
        voters.on_outcome(order.purpose, op.outcome.verdict, monotonic() - started_s)
    voters.voter_list = op.voter_list
    if op.outcome.chosen is not None:
        announcement = m.Announce(op.voter_list.polity, op.voter_list.epoch, order.role, *op.outcome.chosen)
        # The outcome does not depend on the announcement, and the next query repeats it.
        with suppress(SerfError):
            voters.network.announce(announcement)
            voters.watch(Sent(announcement, False))
    voters.check_cluster_ids(voter_list.polity, _describe_outcome(order.role, op.outcome))
    return op.outcome


def _describe_outcome(role: str, outcome: Outcome) -> str:
    """Describe the outcome of an operation on a role, for the start of the hint of TwoPolities."""
    tenure = outcome.tenure
    if outcome.may_take_effect or tenure is None:
        return warning(outcome.may_take_effect)
    what = f"{role} is vacant" if tenure.holder is None else f"{tenure.holder} holds {role}"
    return f"the request was completed in the cluster that received it: {what} (term {tenure.term}); "
