"""Bootstraps a cluster, using classic Paxos with a quorum of all initial voters. It has these phases:

    ROLL_CALL  sends a prepare to all nodes that are to vote; all of them must promise
    LEARN      fetches the records that some nodes accepted in an earlier bootstrap
    OFFER      sends the record to all nodes
    ACCEPT     asks all nodes to accept the record
    ENTER      the record is chosen: asks all nodes to enter it
    YIELD      another node is bootstrapping: backs off for a random time, then starts a new ROLL_CALL
    DONE       has an outcome

A record R of an earlier bootstrap may have been chosen, unless one of R's voters promised our ballot without
having accepted R: then R cannot be chosen below our ballot. If only R may have been chosen, and all of its
voters have promised, we propose R in place of our own record. If one of them has not, or a second record may
have been chosen, we stop: a cluster may be running out of our sight.

Every phase includes all of our nodes, even those that R does not list. They accept R too, and so stop any
other bootstrap that asks them. If every pair of bootstraps has a node in common, at most one record is
chosen. Two without one may both complete; the cluster ids then distinguish their clusters.

The value of the register is a tenure of term 1, whose holder is the record's digest in hex and whose claim is
the cluster's id. The record itself is sent separately, because it may not fit into one message.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Codec, Progress, Randomness, Step
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.reconfiguration_state import ask_again_s
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record

# Repeated waits grow up to this multiple of the first wait.
MAX_WAIT_FACTOR = 4
MAX_YIELD_FACTOR = 4
YIELD_S = (1.0, 3.0)
"""A bootstrap takes 1 to 3 s. A new roll call within that time would only interrupt it."""
ENTER_ASKS = 3


class BootstrapPhase(Enum):
    """The phases of a bootstrap. The values are shown to the operator as progress."""

    ROLL_CALL = "roll call"
    LEARN = "learning of an earlier founding"
    OFFER = "handing out the record"
    ACCEPT = "acceptance"
    ENTER = "entering"
    YIELD = "waiting for another founder"
    DONE = "done"


class BootstrapVerdict(Enum):
    BOOTSTRAPPED = "founded"
    ALREADY = "already founded"
    MISSING = "somebody did not answer"
    CLASH = "another founding is in the way"
    CLONED = "two nodes have one voter id"
    UNKNOWN = "it may yet be founded"


class BootstrapOutcome(NamedTuple):
    """The result of a bootstrap that wanted the nodes `mine` as voters.

    `record` is the record of the new cluster. If a cluster existed already, only its `digest` and `polity`
    are known. `missing` are the nodes that did not reply; for CLONED, the nodes that share a voter id, or the
    node that replied with two ids. `other` is the record of a conflicting bootstrap; `missing` and
    `accepted_by` are then those of its `UnfinishedBootstrap`.
    """

    verdict: BootstrapVerdict
    mine: tuple[str, ...]
    record: VoterList | None = None
    polity: bytes = m.NO_POLITY
    digest: bytes = b""
    missing: tuple[str, ...] = ()
    other: VoterList | None = None
    accepted_by: tuple[str, ...] = ()

    @property
    def may_take_effect(self) -> bool:
        return self.verdict in (BootstrapVerdict.BOOTSTRAPPED, BootstrapVerdict.UNKNOWN)


class UnfinishedBootstrap(NamedTuple):
    """A record that may have been chosen, and the nodes that have accepted it.

    `missing` are the nodes of its voters that have not replied. A node with a new ledger is another voter.
    """

    record: VoterList
    accepted_by: tuple[str, ...]
    missing: tuple[str, ...]


class Bootstrap(NamedTuple):
    """The state of a bootstrap.

    `promises` has each node's reply to the roll call. `done_by` are the nodes that have completed the current
    phase. `offer` is the record, split into messages. `proposed` means that an accept was sent: from then on
    the cluster may be bootstrapped without us. Two fields are kept for later attempts: `found`, the fetched
    records by digest, and `stored_digest`, the digest of the record that all nodes have stored.
    """

    nodes: tuple[str, ...]
    polity: bytes
    rule: QuorumRule
    phase: BootstrapPhase = BootstrapPhase.ROLL_CALL
    attempt: bytes = b""
    ballot: Ballot = ZERO
    promises: tuple[tuple[str, m.State], ...] = ()
    done_by: frozenset[str] = frozenset()
    record_fetch: epochs.RecordFetch | None = None
    record: VoterList | None = None
    digest: bytes = b""
    offer: tuple[m.Offer, ...] = ()
    found: tuple[tuple[bytes, VoterList], ...] = ()
    stored_digest: bytes = b""
    highest_round: int = 0
    roll_calls: int = 0
    proposed: bool = False
    asks: int = 0
    wake_at_s: float = 0.0
    pace: RetryTiming = RetryTiming()
    outcome: BootstrapOutcome | None = None

    @property
    def wait_s(self) -> float:
        """How long to wait for replies before resending a request."""
        return max(ask_again_s(len(self.nodes)), self.pace.ask_again_s)

    @property
    def waiting_for(self) -> tuple[str, ...]:
        """The nodes that have not replied in this phase."""
        return tuple(node for node in self.nodes if node not in self.done_by)

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return ()  # the voters' ids are not known yet, and all nodes must reply, alive or not

    @property
    def progress(self) -> Progress:
        have = len(self.nodes) - len(self.waiting_for)
        return Progress(self.phase.value, have, len(self.nodes), self.waiting_for)

    def counts(self, node: str, reply: m.Reply) -> bool:
        return node in self.nodes and reply.attempt == self.attempt


def start(
    nodes: Iterable[str], cluster_id: bytes, rule: QuorumRule, *, now_s: float, rng: Randomness
) -> Step[Bootstrap]:
    """Start to bootstrap a cluster with `nodes` as voters. Raises BadInput if the quorum rule is unsafe."""
    names = tuple(sorted(set(nodes)))
    first_record(cluster_id, [Enrolled(name.encode(), name) for name in names], rule)
    return _roll_call(Bootstrap(names, cluster_id, rule), now_s, rng)


def on_reply(
    state: Bootstrap, node: str, reply: m.Reply, now_s: float, rng: Randomness, codec: Codec
) -> Step[Bootstrap]:
    """Handle a node's reply. Ignores replies to other attempts, and nodes that are not to vote."""
    if (
        state.phase in (BootstrapPhase.DONE, BootstrapPhase.YIELD)
        or reply.attempt != state.attempt
        or node not in state.nodes
    ):
        return Step(state)
    promise = dict(state.promises).get(node)
    if promise is not None and promise.voter != reply.voter:
        # Two ledgers are in use on that node, so the node's promise is worthless.
        return _done(state, BootstrapVerdict.CLONED, missing=(node,)) if not state.proposed else Step(state)
    if isinstance(reply, m.Refusal):
        if state.phase is BootstrapPhase.ENTER and reply.digest == state.digest:
            return _count_node(state, node, now_s, rng, codec)
        if reply.reason == m.BOOTSTRAPPED:
            return _done(state, BootstrapVerdict.ALREADY, cluster_id=reply.polity, digest=reply.digest)
        if reply.reason == m.NO_RECORD and state.phase is BootstrapPhase.ACCEPT:
            return _enter_phase(state, BootstrapPhase.OFFER, now_s)
        return Step(state)
    # Replies arrive one by one, so the other voters are probably busy: wait longer before resending.
    state = state._replace(wake_at_s=max(state.wake_at_s, now_s + state.wait_s))
    if isinstance(reply, m.State):
        state = state._replace(highest_round=max(state.highest_round, reply.promised.round))
        if reply.promised > state.ballot and state.phase in (BootstrapPhase.ROLL_CALL, BootstrapPhase.ACCEPT):
            return _yield(state, now_s, rng)
    match state.phase, reply:
        case BootstrapPhase.ROLL_CALL, m.State(promised=promised) if promised == state.ballot:
            state = state._replace(promises=tuple(sorted({**dict(state.promises), node: reply}.items())))
            return _count_node(state, node, now_s, rng, codec)
        case BootstrapPhase.LEARN, m.Page():
            return _on_page(state, reply, now_s, codec)
        case BootstrapPhase.OFFER, m.Holding(complete=True):
            return _count_node(state, node, now_s, rng, codec)
        case BootstrapPhase.ACCEPT, m.State(accepted=accepted) if accepted == state.ballot:
            return _count_node(state, node, now_s, rng, codec)
        case BootstrapPhase.ENTER, m.Holding(digest=digest) if digest == state.digest:
            return _count_node(state, node, now_s, rng, codec)
    return Step(state)


def wake(
    state: Bootstrap,
    now_s: float,
    rng: Randomness,
    alive: Collection[bytes] | None = None,
    codec: Codec | None = None,
) -> Step[Bootstrap]:
    """Resend the request, or start a new roll call. `alive` and `codec` are unused here."""
    if state.phase is BootstrapPhase.DONE:
        return Step(state)
    if state.phase is BootstrapPhase.YIELD:
        return _roll_call(state, now_s, rng)
    if state.phase is BootstrapPhase.ENTER and state.asks >= ENTER_ASKS:
        return _done(state, BootstrapVerdict.BOOTSTRAPPED, record=state.record)
    # Wait longer each time, because more requests only make slow voters slower. ENTER does not need a longer
    # wait: voters that miss the record get it from the next operation.
    factor = 1 if state.phase is BootstrapPhase.ENTER else min(state.asks, MAX_WAIT_FACTOR)
    state = state._replace(asks=state.asks + 1, wake_at_s=now_s + state.wait_s * factor)
    return Step(state, _messages(state), again=True)


def give_up(state: Bootstrap) -> Step[Bootstrap]:
    """Stop the bootstrap: report which nodes did not reply, and whether it may still take effect."""
    match state.phase:
        case BootstrapPhase.DONE:
            return Step(state)
        case BootstrapPhase.ENTER:
            return _done(state, BootstrapVerdict.BOOTSTRAPPED, record=state.record)
        case _ if state.proposed:
            return _done(state, BootstrapVerdict.UNKNOWN, missing=state.waiting_for)
        case phase if phase is BootstrapPhase.YIELD or (state.roll_calls > 1 and state.asks < 3):
            return _done(state, BootstrapVerdict.CLASH)
        case _:
            return _done(state, BootstrapVerdict.MISSING, missing=state.waiting_for)


def accepted_digests(replies: Mapping[str, m.State]) -> dict[str, bytes]:
    """Return the digest of the record that each node has accepted, for the nodes that have accepted one."""
    return {node: bytes.fromhex(r.tenure.holder) for node, r in replies.items() if r.tenure.holder}


def possibly_chosen(
    replies: Mapping[str, m.State], records: Mapping[bytes, VoterList]
) -> list[UnfinishedBootstrap]:
    """Return the accepted records that none of their own voters rules out. `records` has them by digest."""
    accepted = accepted_digests(replies)
    node_of = {reply.voter: node for node, reply in replies.items()}
    unfinished = []
    for digest in sorted(set(accepted.values())):
        record = records[digest]
        accepted_by = tuple(sorted(node for node in accepted if accepted[node] == digest))
        if all(node_of[e.voter] in accepted_by for e in record.voters if e.voter in node_of):
            missing = tuple(e.node for e in record.voters if e.voter not in node_of)
            unfinished.append(UnfinishedBootstrap(record, accepted_by, missing))
    return unfinished


def clash(nodes: tuple[str, ...], unfinished: list[UnfinishedBootstrap]) -> BootstrapOutcome | None:
    """Return the outcome of a bootstrap of `nodes` if the `unfinished` ones stop it, and otherwise None."""
    obstacles = [earlier for earlier in unfinished if earlier.missing] or unfinished[1:]
    if not obstacles:
        return None
    record, accepted_by, missing = obstacles[0]
    return BootstrapOutcome(
        BootstrapVerdict.CLASH, nodes, missing=missing, other=record, accepted_by=accepted_by
    )


def _messages(state: Bootstrap) -> tuple[m.Query, ...]:
    match state.phase:
        case BootstrapPhase.ROLL_CALL:
            return (m.Prepare(state.attempt, m.NO_POLITY, 0, VOTER_LIST, state.ballot),)
        case BootstrapPhase.LEARN:
            assert state.record_fetch is not None
            return (state.record_fetch.message,)
        case BootstrapPhase.ACCEPT:
            assert state.record is not None
            value = Tenure(1, state.digest.hex(), state.record.polity)
            return (m.Accept(state.attempt, m.NO_POLITY, 0, VOTER_LIST, state.ballot, value),)
        case _:
            is_chosen = state.phase is BootstrapPhase.ENTER
            return tuple(page._replace(chosen=is_chosen) for page in state.offer)


def _enter_phase(state: Bootstrap, phase: BootstrapPhase, now_s: float) -> Step[Bootstrap]:
    state = state._replace(phase=phase, done_by=frozenset(), asks=1, wake_at_s=now_s + state.wait_s)
    return Step(state, _messages(state))


def _roll_call(state: Bootstrap, now_s: float, rng: Randomness) -> Step[Bootstrap]:
    attempt = rng.id()
    number = state.highest_round + 1
    state = state._replace(
        attempt=attempt,
        ballot=Ballot(number, attempt),
        highest_round=number,
        roll_calls=state.roll_calls + 1,
        promises=(),
    )
    return _enter_phase(state, BootstrapPhase.ROLL_CALL, now_s)


def _yield(state: Bootstrap, now_s: float, rng: Randomness) -> Step[Bootstrap]:
    low, high = YIELD_S
    # Each roll call outbids the other nodes. A growing back-off lets one node finish.
    wait_s = (low + (high - low) * rng.jitter()) * min(2 ** (state.roll_calls - 1), MAX_YIELD_FACTOR)
    wait_s *= state.wait_s / ask_again_s(len(state.nodes))  # slow voters make a bootstrap take longer
    return Step(state._replace(phase=BootstrapPhase.YIELD, wake_at_s=now_s + wait_s))


def _count_node(state: Bootstrap, node: str, now_s: float, rng: Randomness, codec: Codec) -> Step[Bootstrap]:
    """Count a node that has completed the current phase. When all nodes have, start the next phase."""
    state = state._replace(done_by=state.done_by | {node})
    if state.waiting_for:
        return Step(state)
    match state.phase:
        case BootstrapPhase.ROLL_CALL:
            ids = [promise.voter for _, promise in state.promises]
            clones = tuple(node for node, promise in state.promises if ids.count(promise.voter) > 1)
            if clones:
                return _done(state, BootstrapVerdict.CLONED, missing=clones)
            return _recover(state, now_s, codec)
        case BootstrapPhase.OFFER:
            return _accept(state._replace(stored_digest=state.digest), now_s)
        case BootstrapPhase.ACCEPT:
            return _enter_phase(state, BootstrapPhase.ENTER, now_s)
        case _:
            return _done(state, BootstrapVerdict.BOOTSTRAPPED, record=state.record)


def _recover(state: Bootstrap, now_s: float, codec: Codec) -> Step[Bootstrap]:
    """Decide what to propose after all nodes have promised: a record accepted earlier, or our own."""
    known = dict(state.found)
    promises = dict(state.promises)
    for digest in accepted_digests(promises).values():
        if digest not in known:
            record_fetch = epochs.RecordFetch(state.attempt, digest)
            return _enter_phase(state._replace(record_fetch=record_fetch), BootstrapPhase.LEARN, now_s)
    unfinished = possibly_chosen(promises, known)
    if outcome := clash(state.nodes, unfinished):
        return Step(state._replace(phase=BootstrapPhase.DONE, outcome=outcome))
    if unfinished:
        return _propose(state, unfinished[0].record, now_s, codec)
    own = first_record(
        state.polity, [Enrolled(promise.voter, node) for node, promise in state.promises], state.rule
    )
    return _propose(state, own, now_s, codec)


def _propose(state: Bootstrap, record: VoterList, now_s: float, codec: Codec) -> Step[Bootstrap]:
    offer = epochs.offers(state.attempt, record, codec, chosen=False)
    state = state._replace(record=record, digest=offer[0].digest, offer=offer)
    if state.digest == state.stored_digest:
        # An earlier attempt has sent the record to all nodes. A node that has lost it refuses the accept.
        return _accept(state, now_s)
    return _enter_phase(state, BootstrapPhase.OFFER, now_s)


def _accept(state: Bootstrap, now_s: float) -> Step[Bootstrap]:
    return _enter_phase(state._replace(proposed=True), BootstrapPhase.ACCEPT, now_s)


def _on_page(state: Bootstrap, page: m.Page, now_s: float, codec: Codec) -> Step[Bootstrap]:
    assert state.record_fetch is not None
    learned = state.record_fetch.take(page, codec)
    if learned is None:
        return Step(state)
    if isinstance(learned, epochs.RecordFetch):
        return _enter_phase(state._replace(record_fetch=learned), BootstrapPhase.LEARN, now_s)
    return _recover(state._replace(found=(*state.found, (page.digest, learned))), now_s, codec)


def _done(
    state: Bootstrap,
    verdict: BootstrapVerdict,
    *,
    record: VoterList | None = None,
    cluster_id: bytes = m.NO_POLITY,
    digest: bytes = b"",
    missing: tuple[str, ...] = (),
) -> Step[Bootstrap]:
    outcome = BootstrapOutcome(
        verdict=verdict,
        mine=state.nodes,
        record=record,
        polity=record.polity if record else cluster_id,
        digest=state.digest if record else digest,
        missing=missing,
    )
    return Step(state._replace(phase=BootstrapPhase.DONE, outcome=outcome))
