"""Runs elections, changes of the electorate and foundings."""

from collections.abc import Callable, Iterable
from contextlib import suppress

from polity_cli.client.broadcast import Sent, warning
from polity_cli.client.queries import Queries
from polity_cli.consensus import bootstrap, proposer, reconfiguration
from polity_cli.consensus import messages as m
from polity_cli.consensus.bootstrap import BootstrapOutcome
from polity_cli.consensus.electorate import Electorate, Roll
from polity_cli.consensus.operation import Order, Outcome, Proposer, Purpose, Verdict
from polity_cli.consensus.quorum import QuorumRule
from polity_cli.consensus.reconfiguration_state import (
    Reconfiguration,
    ReconfigurationOutcome,
    ReconfigurationVerdict,
)
from polity_cli.errors import FoundingRefused, SerfError
from polity_cli.wire import codec, electorate_codec


class OperationRunner(Queries):
    """Runs operations on one network, each to its outcome.

    Every method raises TwoPolities if a voter of another polity has answered, whatever the outcome is. The
    error says what was decided, or that it may still take effect.
    """

    on_outcome: Callable[[Purpose, Verdict, float], None] | None = None
    """Called after each operation on a role, with its duration in seconds."""

    def run(
        self,
        order: Order,
        electorate: Electorate,
        *,
        local: m.Register | None,
        timeout_s: float,
        at_least_of: Callable[[Electorate], int] | None = None,
    ) -> Outcome:
        """Run an election, a recall, a transfer or a query, and announce the tenure that was chosen.

        `at_least_of` says how many votes are wanted if the operation continues in a newer electorate.
        """
        deadline, begun_s = self._begin(timeout_s), self._clock()
        alive = self._alive(electorate.voters)
        begun = proposer.start(order, electorate, local=local, alive=alive, now_s=self._clock(), rng=self.rng)

        def adjust(op: Proposer) -> Proposer:
            if at_least_of is not None and op.electorate != electorate:
                op = op._replace(order=order._replace(at_least=at_least_of(op.electorate)))
            return self._paced(op)

        op = self._run(
            proposer,
            begun,
            deadline,
            polity=electorate.polity,
            unsent=Proposer(order, electorate, begun.state.pace, alive),
            adjust=adjust,
            advice="ask `polity who`",
        )
        assert op.outcome is not None
        if self.on_outcome is not None:
            self.on_outcome(order.purpose, op.outcome.verdict, self._clock() - begun_s)
        self.electorate = op.electorate
        if op.outcome.chosen is not None:
            news = m.Announce(op.electorate.polity, op.electorate.epoch, order.role, *op.outcome.chosen)
            # The outcome does not depend on the announcement, and the next query repeats it.
            with suppress(SerfError):
                self.network.announce(news)
                self._watch(Sent(news, False))
        self._report_other_polities(electorate.polity, _decided_anyway(order.role, op.outcome))
        return op.outcome

    def change(
        self,
        electorate: Electorate,
        target: Roll | None,
        *,
        node: str,
        timeout_s: float,
        retry: bool = False,
    ) -> ReconfigurationOutcome:
        """Change the electorate to the voters and the rule of `target`, or finish the change under way."""
        deadline = self._begin(timeout_s)
        begun = reconfiguration.start(
            electorate,
            target,
            node=node,
            alive=self._alive(electorate.voters),
            now_s=self._clock(),
            rng=self.rng,
            codec=electorate_codec,
            retry=retry,
            message_bytes=self.network.message_bytes,
        )

        def adjust(change: Reconfiguration) -> Reconfiguration:
            change = self._paced(change)
            # 0 is kept: some voters do not know messages about several roles.
            return (
                change._replace(message_bytes=self.network.message_bytes) if change.message_bytes else change
            )

        outcome = self._run(
            reconfiguration,
            begun,
            deadline,
            polity=electorate.polity,
            adjust=adjust,
            advice="see `polity voters`",
        ).outcome
        assert outcome is not None
        self.electorate = outcome.electorate
        self._report_other_polities(electorate.polity, _changed_anyway(outcome))
        return outcome

    def found(
        self, nodes: Iterable[str], polity: bytes, rule: QuorumRule, *, timeout_s: float
    ) -> BootstrapOutcome:
        """Found a polity whose voters live on `nodes`. Raises BadInput if the rule is unsafe for them."""
        deadline = self._begin(timeout_s)
        begun = bootstrap.start(nodes, polity, rule, now_s=self._clock(), rng=self.rng)
        try:
            outcome = self._run(
                bootstrap,
                begun,
                deadline,
                polity=polity,
                adjust=self._paced,
                advice="run `polity found` again",
            ).outcome
        except codec.Garbled as error:
            raise FoundingRefused(
                f"the record of an earlier founding cannot be read: {error}",
                hint="polity may be older on this node than on the node that began that founding",
            ) from error
        assert outcome is not None
        return outcome


def _decided_anyway(role: str, outcome: Outcome) -> str:
    """The first words of TwoPolities' hint after an operation on a role: its outcome."""
    tenure = outcome.tenure
    if outcome.may_take_effect or tenure is None:
        return warning(outcome.may_take_effect)
    what = f"{role} is vacant" if tenure.holder is None else f"{tenure.holder} holds {role}"
    return f"decided nevertheless in the polity that was asked: {what} (term {tenure.term}); "


def _changed_anyway(outcome: ReconfigurationOutcome) -> str:
    """The first words of TwoPolities' hint after a change of the electorate: its outcome."""
    if outcome.verdict is ReconfigurationVerdict.CHANGED:
        return f"changed nevertheless in the polity that was asked: electorate {outcome.electorate.epoch}; "
    return warning(outcome.may_take_effect)
