"""Sends messages to all voters, collects their replies, and drives the state machines of `consensus/`.

Every wait ends at the caller's deadline, or when the caller wants to stop.

In this module, `pace` is the timing of an operation's retries.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from math import inf
from typing import NamedTuple

from polity_cli.core.client.backlog import Backlog
from polity_cli.core.client.stale_nodes import StaleNodes, in_other_clusters
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import survey
from polity_cli.core.consensus.ballot import ID_BYTES, round_of_time
from polity_cli.core.consensus.machine import Machine, Randomness, Running, Step
from polity_cli.core.consensus.operation import Purpose, RetryTiming, Verdict
from polity_cli.core.consensus.rollback import RollbackDetector, Source
from polity_cli.core.consensus.voter_list import Enrolled, VoterList
from polity_cli.core.transport.port import Network, Received
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import OutcomeUnknown, SerfError, TwoPolities
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system import clock
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.stop import Stop

type Watch = Callable[[Sent | Replied | Waiting], None]

_TICK_S = 0.2
"""How often a waiting operation wakes up, to check for a stop request.

It also updates the heartbeat that shows other local commands that this one has not stalled
(`operations/gate.py`).
"""
_COLLECT_REPLIES_S = 0.3
"""How long to keep collecting replies after one from another cluster, so the error can list its nodes."""


class Sent(NamedTuple):
    """A message was sent to all voters. `again` marks a retransmission."""

    message: m.Query | m.Announce
    again: bool


class Replied(NamedTuple):
    """A node has replied. `counts` is False if the operation ignores the reply.

    An operation ignores replies to other attempts, from voters that are not in the voter list, and from
    voters whose ledger was rolled back (`rolled_back`).
    """

    node: str
    reply: m.Reply
    counts: bool
    rolled_back: bool = False


class Waiting(NamedTuple):
    """The operation still waits for these nodes. It has `have` of the `need` answers or votes."""

    what: str
    have: int
    need: int
    nodes: tuple[str, ...]


WAITING_FOR_AGENT = Waiting("local agent", 0, 1, ())
"""The request may not have left this node yet, so no voter is to blame."""


def multiple_clusters_error(
    mine: bytes, cluster_id_by_node: Mapping[str, bytes], warning: str = "", stale_node: str | None = None
) -> TwoPolities:
    """Return the error for several polity clusters that share one Serf cluster.

    `mine` is the ID of the cluster that the request was for. `cluster_id_by_node` covers the nodes that
    replied. `stale_node` is the local node's name, if only its own ledger causes the error.
    """

    def nodes_in(cluster_id: bytes) -> list[str]:
        return sorted(node for node, own in cluster_id_by_node.items() if own == cluster_id)

    def describe(cluster_id: bytes) -> str:
        return f"{', '.join(nodes_in(cluster_id)) or 'no node that answered'} in {cluster_id.hex()}"

    others = sorted(set(cluster_id_by_node.values()) - {mine, m.NO_POLITY})
    advice = (
        "disconnect the clusters, or give one of them a different namespace. To keep only one, run `polity "
        "dissolve` on each node of the other, and then `polity voters sync` in the one you keep. If you have "
        "used `polity voters rescue`, keep the rescued cluster"
    )
    if stale_node is not None:
        advice = (
            f"{stale_node} has the ledger of a cluster without a quorum, and the other cluster works. To "
            f"join that one, run `polity dissolve` on {stale_node}"
        )
    error = TwoPolities(
        f"{'two' if len(others) == 1 else len(others) + 1} separate polity clusters are connected through "
        f"Serf: {describe(mine)}, which received this request; {'; '.join(map(describe, others))}",
        hint=warning + advice,
    )
    error.clusters = {cluster_id: nodes_in(cluster_id) for cluster_id in (mine, *others)}
    return error


class SystemRandomness:
    """Provides random ids and delays, and derives rounds from the wall clock."""

    def __init__(self) -> None:
        self._source = clock.source.for_session()

    def id(self) -> bytes:
        return self._source.random_bytes(ID_BYTES)

    def jitter(self) -> float:
        return self._source.uniform(0, 1)

    def round_floor(self) -> int:
        return round_of_time(self._source.time())


class Broadcaster:
    """Sends requests to the voters over one network. Not thread-safe.

    `watch` is called with each event, so that a command can show progress. Once `stop` is set, an operation
    ends as if it had timed out. Every method may raise SerfError.

    `rollbacks` detects ledgers that were rolled back, using the serial numbers `remembered` from earlier
    operations.

    `voter_list` is the newest voter list that the last operation saw. `cluster_id_by_node` covers the nodes
    that replied to the current operation. A reply from another cluster raises TwoPolities, unless
    `ignores_other_clusters` is set or `stale_nodes` finds the node stale. `voter_ids` has the voter ID in
    each of those replies. `recipients` are the nodes of every voter list that the current operation has used
    or proposed.
    """

    def __init__(
        self,
        network: Network,
        *,
        watch: Watch = lambda event: None,
        stop: Stop | None = None,
        rng: Randomness | None = None,
        remembered: Mapping[Source, int] | None = None,
        ignores_other_clusters: bool = False,
        waits_for_agent: bool = False,
        caller_deadline_s: float = inf,
        stale_nodes: StaleNodes | None = None,
        base_pace: RetryTiming | None = None,
        on_outcome: Callable[[Purpose, Verdict, float], None] | None = None,
    ) -> None:
        self.network = network
        self.rollbacks = RollbackDetector(remembered or {})
        self.cluster_id_by_node: dict[str, bytes] = {}
        self.voter_ids: dict[str, bytes] = {}
        self.recipients: set[str] = set()
        self.voter_list: VoterList | None = None
        self.ignores_other_clusters = ignores_other_clusters
        self.stale_nodes = stale_nodes
        self.base_pace = base_pace or RetryTiming()
        """The delays of an operation while nothing is known about the speed of the voters."""
        self.backlog: Backlog | None = None
        """If set, it delays retries and deadlines while the hooks are busy."""
        self.waits_for_agent = waits_for_agent
        self._caller_deadline_s = caller_deadline_s
        """When the caller gives up, whatever an operation's deadline is. It limits the wait for the agent."""
        self.on_outcome = on_outcome
        """Called after each operation on a role, with its duration in seconds."""
        self.took_s = 0.0
        """How long the latest `drive` has waited for the voters, without longer stalls of the local agent."""
        self._attempts: set[bytes] = set()
        self.rng: Randomness = rng or SystemRandomness()
        self.watch = watch
        self.stop = stop or Stop()

    def start(self) -> None:
        """Start an operation. Answers to earlier operations no longer count."""
        self.network.forget()
        self.rollbacks.forget()
        self.cluster_id_by_node = {}
        self.voter_ids = {}
        self.recipients = set()
        self._attempts = set()

    @property
    def is_patient(self) -> bool:
        """Whether `allow_slow_agent` has an effect."""
        return self.waits_for_agent and self.network.can_wait_for_agent()

    def allow_slow_agent(self, deadline: Deadline) -> None:
        """With `waits_for_agent`, let the current operation wait as in `transport/slow_agent.py`.

        This is only for operations that wait for slow voters too. A probe or a roll call takes
        silence for an answer, and would be over before its message has left this node.
        """
        if self.waits_for_agent:
            self.network.allow_slow_agent(min(deadline.at_s, self._caller_deadline_s))

    def drive[S: Running](
        self,
        machine: Machine[S],
        step: Step[S],
        deadline: Deadline,
        *,
        cluster_id: bytes,
        unsent: S | None = None,
        adjust: Callable[[S], S],
        advice: str = "",
    ) -> S:
        """Run a state machine from its first step to its outcome, and return its last state.

        `unsent` is the state before the first step: the machine gives up from that state if the deadline or a
        stop request comes before the first message is sent. `adjust` updates the state before each event, for
        example with the current `pace`.

        A failure of the Serf agent raises OutcomeUnknown, whose hint ends with `advice`, if the operation may
        still take effect. Otherwise the failure raises SerfError.
        """
        # `step.state` assumes that `step.send` was sent. Giving up from it before that could report an
        # unknown outcome for a proposal that no voter has received.
        sent = unsent or step.state  # the latest state that has no messages left to send
        started_s = monotonic() - self.network.agent_delay_s
        while True:
            state = step.state
            if state.outcome is None and (
                monotonic() >= self._extended_deadline_s(deadline) or self.stop.is_set()
            ):
                # Drop unsent messages at the deadline, so that they cannot take effect later.
                state = machine.give_up(sent if step.send else state).state
            if state.outcome is not None:
                self.took_s = monotonic() - self.network.agent_delay_s - started_s
                return state
            if step.send:
                self.recipients.update(entry.node for entry in state.voters)
            try:
                for message in step.send:
                    self.ask(message, again=step.again)
                sent = state = adjust(state)
                step = self._next_step(machine, state, deadline, cluster_id)
            except SerfError as error:
                if not _may_take_effect(machine, state):
                    raise
                raise OutcomeUnknown(
                    f"{error}, and the operation may have taken effect, or may still do so",
                    hint=error.hint + "; then " + advice if error.hint else advice,
                ) from error

    def _next_step[S: Running](
        self, machine: Machine[S], state: S, deadline: Deadline, cluster_id: bytes
    ) -> Step[S]:
        """Wait for an answer, or for the time at which the machine wakes up, and return what follows."""
        now_s = monotonic()
        wake_at_s = state.wake_at_s
        if now_s >= wake_at_s:
            self.watch(WAITING_FOR_AGENT if self.network.may_be_unsent else Waiting(*state.progress))
            alive = self.alive(state.voters)
            # Busy hooks answer late, and a retry adds to their load (`backlog.py`), so wait for the missing
            # answers. But without enough live voters the machine should quickly find that there is no quorum.
            if self.backlog is not None and self.backlog.answers < state.progress.need <= len(alive):
                wake_at_s = self.backlog.repeat_at_s(frozenset(e.node for e in state.voters))
            if now_s >= wake_at_s:
                return machine.wake(state, now_s, self.rng, alive, voter_list_codec)
        received = self.listen(min(wake_at_s, self._extended_deadline_s(deadline)))
        if received is None:
            return Step(state)
        self.watch(Replied(*received, state.counts(*received)))
        if isinstance(received.reply, m.Refusal) and received.reply.reason == m.OTHER_POLITY:
            self._raise_on_conflict(cluster_id, warning(_may_take_effect(machine, state)))
        return machine.on_reply(state, *received, monotonic(), self.rng, voter_list_codec)

    def _extended_deadline_s(self, deadline: Deadline) -> float:
        return deadline.at_s if self.backlog is None else max(deadline.at_s, self.backlog.give_up_at_s)

    def answers(
        self, query: m.Query, deadline: Deadline, is_over: Callable[[int], bool]
    ) -> Iterator[Received]:
        """Send a query, repeat it while voters are silent, and yield the answers until the deadline.

        Before each send, `is_over` is called with the number of sends so far. If it returns True, the query
        ends.
        """
        sends = 0
        resend_at_s = monotonic()
        answered: set[str] = set()
        while True:
            now_s = monotonic()
            end_s = self._extended_deadline_s(deadline)
            if sends and now_s >= resend_at_s and self.network.may_be_unsent:
                # The query may not have left this node, so the silence must not count towards `is_over`.
                resend_at_s = now_s + self.ask_again_s()
                self.watch(WAITING_FOR_AGENT)
            # Busy hooks postpone only `due_s`, so that the first answer restores the normal schedule.
            due_s = resend_at_s
            if self.backlog is not None and sends and not answered and now_s >= resend_at_s:
                due_s = self.backlog.repeat_at_s(frozenset())
            if now_s >= end_s or self.stop.is_set() or (now_s >= due_s and is_over(sends)):
                return
            if now_s >= due_s:
                self.ask(query, again=sends > 0)
                sends += 1
                due_s = resend_at_s = now_s + self.ask_again_s() * survey.wait_factor(sends)
            received = self.listen(min(due_s, end_s))
            if received is not None and received.reply.attempt == query.attempt:
                self.watch(Replied(received.node, received.reply, True))
                if received.node not in answered:  # others may answer soon
                    answered.add(received.node)
                    resend_at_s = max(resend_at_s, monotonic() + self.ask_again_s())
                yield received

    def ask(self, message: m.Query, *, again: bool) -> None:
        """Send a query to the voters. `again` marks a retransmission."""
        self._attempts.add(message.attempt)
        self.rollbacks.asked(message.attempt)
        self.network.ask(message, again=again)
        if self.backlog is not None:
            self.backlog.asked(message, again=again)
        self.watch(Sent(message, again))

    def listen(self, until_s: float) -> Received | None:
        """Wait for the next answer until `until_s`, but for _TICK_S at most.

        Returns None if no answer arrives, or if the answer is from a voter whose ledger was rolled back.
        """
        received = self.network.listen(max(0.0, min(until_s - monotonic(), _TICK_S)))
        if self.backlog is not None:
            self.backlog.listened(received)
        if received is not None and received.reply.attempt in self._attempts:
            self.cluster_id_by_node[received.node] = received.reply.polity
            self.voter_ids[received.node] = received.reply.voter
        if received is None or self.rollbacks.check(received.node, received.reply):
            return received
        self.watch(Replied(received.node, received.reply, False, rolled_back=True))
        return None

    def alive(self, voters: Collection[Enrolled]) -> frozenset[bytes]:
        """Return the voters to wait for: those that are alive in Serf and were not rolled back."""
        names = {node.name for node in self.network.members() if node.status == MemberStatus.ALIVE}
        return frozenset(
            e.voter for e in voters if e.node in names and not self.rollbacks.has(e.node, e.voter)
        )

    def ask_again_s(self) -> float:
        """Return how long to wait for answers before asking again, given how fast voters answer now."""
        return self.pace().ask_again_s

    def pace(self) -> RetryTiming:
        """Return the delays of an operation, given how fast voters answer now."""
        return self.base_pace.for_answers_after(self.network.answer_s)

    def check_cluster_ids(self, mine: bytes, warning: str = "") -> None:
        """Raise TwoPolities if a voter from another cluster has replied, unless its node is stale."""
        with suppress(SerfError):
            while self.listen(monotonic()) is not None:
                pass  # answers that have arrived already
        self._raise_on_conflict(mine, warning)

    def conflicts(self, mine: bytes, cluster_id_by_node: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the nodes of other clusters that are not known to be stale, with their cluster IDs."""
        others = in_other_clusters(mine, cluster_id_by_node)
        if others and self.stale_nodes is not None:
            with suppress(SerfError):
                return self.stale_nodes.conflicts(mine, others, self.network.members())
        return others

    def conflict_error(
        self, mine: bytes, cluster_id_by_node: Mapping[str, bytes], warning: str = ""
    ) -> TwoPolities:
        """Like `multiple_clusters_error`, but find out whether the local node is the stale one."""
        stale_node = None
        with suppress(SerfError):
            if self.stale_nodes is not None and self.stale_nodes.is_own_node_stale(cluster_id_by_node):
                stale_node = self.stale_nodes.node
        return multiple_clusters_error(mine, cluster_id_by_node, warning, stale_node)

    def _raise_on_conflict(self, mine: bytes, warning: str) -> None:
        """Raise TwoPolities on a conflict. Only then read more replies, which the operation would miss."""
        if self.ignores_other_clusters or not (conflicts := self.conflicts(mine, self.cluster_id_by_node)):
            return
        until_s = monotonic() + _COLLECT_REPLIES_S
        with suppress(SerfError):
            while monotonic() < until_s and not self.stop.is_set():
                self.listen(until_s)
        raise self.conflict_error(mine, self.cluster_id_by_node | conflicts, warning)


def _may_take_effect[S: Running](machine: Machine[S], state: S) -> bool:
    outcome = machine.give_up(state).state.outcome
    return outcome is not None and outcome.may_take_effect


def warning(may_take_effect: bool) -> str:
    """Return the prefix for the hint of TwoPolities, for an operation that was not decided."""
    return "the operation may still take effect; " if may_take_effect else ""
