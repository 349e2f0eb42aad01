"""Provides `Session`, which runs elections, queries and all other operations on roles.

A session gathers what an operation needs (the voter list, the role's stored name, and a hint from the local
ledger) and runs it to completion. The library adds futures on top, and the CLI adds exit codes.
"""

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from math import inf
from typing import NamedTuple, override

from polity_cli.core.client import addresses, queries
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.connections import Connections
from polity_cli.core.client.explain import leaving_error
from polity_cli.core.client.leases import Leases
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.list_or_query import should_list_once
from polity_cli.core.client.records import VoterListRecords
from polity_cli.core.client.role_names import RoleNames, answered
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.drain_marks import is_reserved
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.core.consensus.rollback import NO_CHECK, RollbackDetector
from polity_cli.core.consensus.slot import NO_SLOT, check_slot
from polity_cli.core.consensus.tenure import (
    FORGOTTEN,
    LEASED,
    MAX_NODE_BYTES,
    HolderKind,
    Tenure,
    check_name,
    check_visible,
    exited_claim,
    kind_of_claim,
    marked_claim,
    usable_reason,
)
from polity_cli.core.consensus.verdicts import local_vacancy
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import check_no_lock
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.core.transport.lending import RunFiles
from polity_cli.core.transport.port import ANSWER_S, Addressing, Node
from polity_cli.core.transport.questions import Body
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import BadInput
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

TENURES = 20
"""The default length of a role's log."""
_DIRECT_ANSWER_S = 0.25
"""Idle voters answer sooner than this over direct connections, even from another continent."""


class SessionOptions(NamedTuple):
    """How a session behaves from the moment it is opened. Only a `with` block can deviate from this."""

    waits_for_agent: bool = False
    """Whether requests in a large cluster wait for a slow agent (`transport/slow_agent.py`).

    Set this only where a delay of some seconds neither endangers a lease nor prolongs a service's outage.
    """
    caller_deadline_s: float = inf
    """When the caller gives up, by `monotonic`. No request waits for a slow agent beyond that time."""
    reads_start_times: bool = False
    """Whether a note on a role's holder is worth another query, because a person will read it."""
    needs_reasons: bool = False
    """Whether to ask the voters for a holder's reason that is not in this node's ledger."""
    suppresses_hook_checks: bool = False
    """Whether to stop hooks from checking the voter list, because the session is about to change it."""
    keeps_to_own_cluster: bool = False
    """Whether to ignore voters of other polity clusters, provided that this node belongs to one."""
    advises_rescue: bool = False
    """Whether the error for a lost majority names the rescue command, and not `polity status`.

    cron also mails errors during a partition, in which a rescue would cause a split brain.
    """


DEFAULT_OPTIONS = SessionOptions()


class _SessionAddressing(Addressing):
    """Gives the transport a session's voter list, and the serial numbers that reveal a restored ledger."""

    def __init__(
        self, records: VoterListRecords, rollbacks: RollbackDetector, options: SessionOptions
    ) -> None:
        self._options = options
        self._records = records
        self._rollbacks = rollbacks

    @override
    def choose_nodes(self, members: Collection[Node]) -> set[str]:
        return self._records.choose_nodes(members)

    @override
    def query_filter(self, members: Collection[Node]) -> set[str]:
        return self._records.query_filter(members)

    @override
    def known_voters(self) -> set[str]:
        return self._records.known_voters()

    @override
    def is_quorum(self, nodes: Collection[str]) -> bool | None:
        return self._records.is_quorum(nodes)

    @override
    def serial_entries(self) -> list[bytes]:
        entries = self._rollbacks.serial_entries()
        return [NO_CHECK, *entries] if self._options.suppresses_hook_checks else entries


class Session:
    """Runs operations on roles, for one thread and one task. Get one from `Client.session`.

    `connections` can serve only one session at a time, because a new session takes over their transport.

    Every operation raises BadInput for invalid names, SerfError if the Serf agent fails, NotFounded if the
    cluster is not bootstrapped, Unfit for other problems with this node or the voter list, and NoQuorum if
    too few voters reply. Without a `deadline`, the timeout is DEFAULT_TIMEOUT_S.

    `leases` records and reads leases. If this session bootstrapped the cluster, `bootstrapped` is the first
    voter list. `connections`, `serf`, `voters`, `records`, `names`, `ledger` and `ledger_reader` are only for
    `client/` and `operations/`.
    """

    def __init__(
        self,
        connections: Connections,
        voters: Broadcaster,
        ledger: LedgerReader,
        records: VoterListRecords,
        names: RoleNames,
        options: SessionOptions,
    ) -> None:
        self._options = options
        self.connections = connections
        self.serf = connections.serf
        self.namespace = connections.settings.namespace
        self.node = connections.node
        self.stop = voters.stop
        self.bootstrapped: VoterList | None = None
        self.ledger_reader = ledger
        self.voters = voters
        self.records = records
        self.names = names
        self.leases = Leases(voters, records, names, node=self.node, ledger=ledger, agent=connections.agent)
        self._changes_work_locks = False
        self._ignores_leave = False
        self._network = connections.network
        self._network.addressing = _SessionAddressing(records, voters.rollbacks, options)

    @property
    def options(self) -> SessionOptions:
        """The options with which the session was opened."""
        return self._options

    @property
    def ledger(self) -> Ledger | None:
        """The ledger for writes, unless it is known to be unusable. Read it through `ledger_reader`."""
        return self.ledger_reader.ledger

    @property
    def has_agent(self) -> bool:
        """Whether messages go through this node's `polity agent`."""
        return self._network.has_agent

    @property
    def answer_s(self) -> float:
        """How long the voters currently take to answer; 0 if that is not known yet."""
        return self._network.answer_s

    @property
    def is_direct(self) -> bool:
        """Whether requests currently reach a quorum without Serf."""
        return self.has_agent and self._network.is_direct

    @property
    def queue_s(self) -> float:
        """How much longer the latest request has taken than idle voters would need."""
        return max(0.0, self.voters.took_s - (_DIRECT_ANSWER_S if self.is_direct else ANSWER_S))

    @property
    def undecodable_answers(self) -> int:
        """The number of answers that could not be decoded, for example from another version of polity."""
        return self._network.undecodable

    @property
    def rolled_back(self) -> tuple[str, ...]:
        """The nodes whose voters were ignored because their ledgers were rolled back."""
        return tuple(sorted(self.voters.rollbacks.found))

    @property
    def last_members(self) -> tuple[Node, ...]:
        """The nodes as the last operation saw them."""
        return self._network.last_members

    def members(self) -> tuple[Node, ...]:
        """Return the nodes that Serf knows now. Spares are shown without the voter tag, like non-voters."""
        members = self._network.members()
        if not any(node.auto for node in members) or self.records.stored() is None:
            return members
        spares = self.records.spares(members)
        return tuple(node._replace(votes=False) if node.name in spares else node for node in members)

    def check_not_leaving(self, node: str) -> None:
        """Raise Drained if `polity leave` has been run on `node`, which then gets no roles."""
        if any(member.name == node and member.is_leaving for member in self.last_members or self.members()):
            raise leaving_error(node)

    def status_of(self, nodes: Collection[str]) -> dict[str, str]:
        """Return the status of those `nodes` that Serf knows.

        This is cheaper than `members` in a large cluster.
        """
        names = "|".join(re.escape(name) for name in sorted(nodes))
        members = self.serf.members_filtered(name=f"({names})") if names else ()
        return {member.name: member.status for member in members}

    def contacts(self) -> dict[str, addresses.Contact]:
        """Return the address and the tags of each node that Serf knows."""
        return addresses.contacts(self.serf)

    def agent_ports(self) -> dict[str, int]:
        """Return the direct port that each node's agent has published, whether or not it answers."""
        return {node: peer.endpoint.port for node, peer in peers_of(self.serf, self.namespace).items()}

    def agent_nodes(self) -> set[str]:
        """Return the nodes whose agents have published their ports, whether or not they answer."""
        return set(peers_of(self.serf, self.namespace))

    def ask_agents(
        self, nodes: Collection[str], topic: str, body: Body, deadline: Deadline
    ) -> Iterator[tuple[str, Body]]:
        """Yield the answers of these nodes' agents as they arrive (`transport/questions.py`)."""
        return self.connections.ask_question(nodes, topic, body, deadline)

    def agent_files(self) -> RunFiles:
        """Return access to run files through the agent, for users who cannot write the state directory."""
        return RunFiles(self.connections.agent)

    def file_of(self, kind: str) -> str:
        """Return the path of one of this node's files in the state directory."""
        return self.connections.file_of(kind)

    def has_own_voter(self, deadline: Deadline) -> bool:
        """Return whether the local agent is a voter."""
        voters = self.voter_list(deadline=deadline).voters
        return self.has_agent and any(voter.node == self.node for voter in voters)

    @contextmanager
    def ignoring_other_clusters(self) -> Iterator[None]:
        """Within this context, ignore replies from other polity clusters instead of failing."""
        before = self.voters.ignores_other_clusters
        self.voters.ignores_other_clusters = True
        try:
            yield
        finally:
            self.voters.ignores_other_clusters = before

    @contextmanager
    def changing_work_locks(self) -> Iterator[None]:
        """Allow changes to work locks within this context. Elsewhere they raise BadInput."""
        self._changes_work_locks = True
        try:
            yield
        finally:
            self._changes_work_locks = False

    @contextmanager
    def ignoring_leave(self) -> Iterator[None]:
        """Let a leaving node win roles within this context. The caller checks whether it may use them."""
        self._ignores_leave = True
        try:
            yield
        finally:
            self._ignores_leave = False

    def voter_list(self, *, deadline: Deadline | None = None) -> VoterList:
        """Return the current voter list."""
        return self.records.require(deadline or Deadline(DEFAULT_TIMEOUT_S))

    def failover_of(self, role: str) -> FailoverPolicy | None:
        """Return this node's table [roles.ROLE], if it has one."""
        return self.connections.settings.failover_of(role)

    def has_local_vacancy(self, name: str, deadline: Deadline) -> bool:
        """Return whether this node's ledger lets an election propose without reading the role first."""
        return local_vacancy(self._local_register(name, self.voter_list(deadline=deadline))) is not None

    def elect(
        self,
        role: str,
        *,
        deadline: Deadline | None = None,
        retry: bool = False,
        quorum_func: Callable[[int], int] | None = None,
        slot: str = NO_SLOT,
        leaves_slot_free: bool = False,
        leased: bool = False,
        reason: str = "",
        as_node: str = "",
        mark: bytes = b"",
        fills_vacancy: bool = True,
        probe: VacancyProbe | None = None,
    ) -> Outcome:
        """Run an election for `role`, with this node or `as_node` as the candidate.

        The verdict is WON, HELD, LOST, TAKEN, NO_QUORUM or UNKNOWN. `quorum_func` may ask for more votes than
        the cluster's quorum rule. `reason` is shown in the log of the role.

        With a `slot`, the role is won only if that slot is later than every slot used so far. HELD says
        nothing about the slot. Winning marks the slot as used; with `leaves_slot_free`, the slot stays free
        until the caller calls `use_slot`. `polity run` may take over a `leased` tenure once its lease has
        expired. The claim begins with `mark`, as for a pin.

        Without `fills_vacancy`, the verdict is VACANT in place of WON, and `probe` keeps that vacancy. A
        later election with the same `probe` need not read the role again.
        """
        if slot != NO_SLOT:
            check_slot(slot)
        order = Order(
            Purpose.ELECT,
            role,
            as_node or self.node,
            marked_claim(self._claim(leased), mark),
            retry=retry,
            slot=slot,
            leaves_slot_free=leaves_slot_free,
            reason=reason,
            fills_vacancy=fills_vacancy,
        )
        return self._run(order, deadline, quorum_func, probe)

    def use_slot(self, role: str, tenure: Tenure, slot: str, *, deadline: Deadline | None = None) -> Outcome:
        """Mark a slot as used, in the tenure that this process has won. Call just before the command starts.

        The verdict is USED, GUARD if the tenure is over, TAKEN, NO_QUORUM or UNKNOWN.
        """
        order = Order(Purpose.USE, role, self.node, tenure.claim, term=tenure.term, slot=check_slot(slot))
        return self._run(order, deadline)

    def recall(
        self,
        role: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        deadline: Deadline | None = None,
        retry: bool = False,
        released: bool = False,
        leaves_slot_free: bool = False,
        final: bool = False,
        exit_code: int | None = None,
        if_slot: str | None = None,
        keeps_pause: bool = False,
        reason: str = "",
    ) -> Outcome:
        """Make `role` vacant. If `holder` or `term` is given, the current tenure must match.

        The holder sets `released` if its commands for the role have exited. The process that won the term
        sets `leaves_slot_free` if no command has started, which keeps the slot free. With `final`, earlier
        operations of this node whose outcome is unknown can no longer take effect. The verdict is RECALLED,
        VACANT, GUARD, NO_QUORUM or UNKNOWN. For `exit_code` see `Tenure.exit_code`, and for the other guards
        see `transfer`.
        """
        claim = self.voters.rng.id()
        order = Order(
            Purpose.RECALL,
            role,
            self.node,
            claim if exit_code is None else exited_claim(claim, exit_code),
            holder=holder,
            term=term,
            retry=retry,
            released=released,
            leaves_slot_free=leaves_slot_free,
            final=final,
            if_slot=if_slot,
            keeps_pause=keeps_pause,
            reason=reason,
        )
        return self._run(order, deadline)

    def transfer(
        self,
        role: str,
        to: str,
        *,
        holder: str | None = None,
        term: int | None = None,
        deadline: Deadline | None = None,
        retry: bool = False,
        anew: bool = False,
        if_slot: str | None = None,
        keeps_pause: bool = False,
        leased: bool = False,
        mark: bytes = b"",
        reason: str = "",
        quorum_func: Callable[[int], int] | None = None,
    ) -> Outcome:
        """Transfer `role` to the node `to`. If `holder` or `term` is given, the current tenure must match.

        The role is not vacant in between. The verdict is TRANSFERRED, HELD (`to` already holds the role),
        VACANT, GUARD, NO_QUORUM or UNKNOWN. With `anew`, a new term begins even if `to` already holds the
        role. Raises BadInput if Serf does not show `to` alive, except with `anew`. `if_slot` is another
        guard: the newest slot that was used. With `keeps_pause`, the verdict for a paused role is GUARD. For
        `leased`, `mark` and `quorum_func` see `elect`.
        """
        to = self._node_named(check_name(to, "node name", MAX_NODE_BYTES))
        alive = sorted(node.name for node in self.members() if node.status == MemberStatus.ALIVE)
        if to not in alive and not anew:
            raise BadInput(
                f"cannot transfer {role} to {to}: Serf does not show {to} as alive",
                hint=f"these nodes are alive: {', '.join(alive)}",
            )
        order = Order(
            Purpose.TRANSFER,
            role,
            self.node,
            marked_claim(self._claim(leased), mark),
            holder=holder,
            term=term,
            if_slot=if_slot,
            keeps_pause=keeps_pause,
            retry=retry,
            to=to,
            anew=anew,
            reason=reason,
        )
        return self._run(order, deadline, quorum_func)

    def forget(
        self, role: str, *, deadline: Deadline | None = None, retry: bool = False, reason: str = ""
    ) -> Outcome:
        """Remove a vacant `role` from the lists. If the name is used again, its terms continue to rise.

        The verdict is FORGOTTEN, VACANT (there is no such role), GUARD (a node holds it), NO_QUORUM or
        UNKNOWN.
        """
        claim = marked_claim(self.voters.rng.id(), FORGOTTEN)
        order = Order(Purpose.FORGET, role, self.node, claim, retry=retry, reason=reason or "forgotten")
        return self._run(order, deadline)

    def who(self, role: str, *, deadline: Deadline | None = None, retry: bool = False) -> Outcome:
        """Find out the tenure of `role` from a quorum. The verdict is ANSWER or NO_QUORUM."""
        order = Order(Purpose.QUERY, role, self.node, self.voters.rng.id(), retry=retry)
        return self._run(order, deadline)

    def name_of(self, role: str, *, holder: str | None = None, deadline: Deadline) -> str:
        """Return the Unicode form of a role's name that the voters store (`RoleNames.name_of`)."""
        return self.names.name_of(role, holder=holder, deadline=deadline)

    def meant_instead(self, role: str, outcome: Outcome, deadline: Deadline) -> str | None:
        """Return a role in use that looks like `role`, if the operation found `role` unused."""
        return self.names.meant_instead(role, outcome, deadline)

    def who_is_meant(
        self, role: str, *, deadline: Deadline | None = None, retry: bool = False
    ) -> tuple[str, Outcome]:
        """Like `who`, but if `role` is unused and a role in use looks the same, query that role instead.

        Returns the role's name as the voters know it, and the outcome.
        """
        deadline = deadline or Deadline(DEFAULT_TIMEOUT_S)
        name = self.names.name_of(role, deadline=deadline)
        outcome = self.who(name, deadline=deadline, retry=retry)
        if other := self.names.meant_instead(name, outcome, deadline):
            return other, self.who(other, deadline=deadline, retry=retry)
        return name, outcome

    def roles(self, *, deadline: Deadline | None = None) -> tuple[str, ...]:
        """Return every role that was ever decided, in byte order."""
        return self.names.all(deadline or Deadline(DEFAULT_TIMEOUT_S))

    def query(
        self,
        name: str,
        *,
        deadline: Deadline | None = None,
        retry: bool = False,
        quorum_func: Callable[[int], int] | None = None,
    ) -> Outcome:
        """Like `who`, for a role that the voters know under exactly this name."""
        order = Order(Purpose.QUERY, name, self.node, self.voters.rng.id(), retry=retry)
        return self._run_exactly(order, deadline or Deadline(DEFAULT_TIMEOUT_S), quorum_func)

    def tenure_of(self, name: str, *, deadline: Deadline | None = None, retry: bool = False) -> Tenure:
        """Return the tenure that `query` finds. Raises the errors of a query."""
        return answered(name, self.query(name, deadline=deadline, retry=retry), self.voter_list())

    def holders(
        self,
        roles: Collection[str] | None = None,
        *,
        deadline: Deadline | None = None,
        retry: bool = False,
    ) -> dict[str, Tenure]:
        """Return the current tenures of these roles, or of every role, in byte order.

        The keys are the names that the voters know, however `roles` spells them. Raises the errors of a
        query.
        """
        deadline = deadline or Deadline(DEFAULT_TIMEOUT_S)
        tenures: dict[str, Tenure] = {}
        listed = None
        if roles is None or should_list_once(len(roles), self.ledger_reader):
            listed = self.list_holders(deadline)
        if roles is None:
            tenures, names = ({}, self.roles(deadline=deadline)) if listed is None else listed
            for name in names:
                tenures[name] = self.tenure_of(name, deadline=deadline, retry=retry)
        for role in roles or ():
            # Look up only ASCII names in the list: a non-ASCII name may be listed in another Unicode form.
            tenure = listed[0].get(role) if listed and role.isascii() else None
            if tenure is not None and not tenure.is_unused:
                tenures[role] = tenure
                continue
            name, outcome = self.who_is_meant(role, deadline=deadline, retry=retry)
            tenures[name] = answered(name, outcome, self.voter_list())
        return dict(sorted(tenures.items(), key=lambda item: item[0].encode()))

    def list_holders(self, deadline: Deadline) -> tuple[dict[str, Tenure], Sequence[str]] | None:
        """Return all known tenures and the roles that need a separate query, or None if listing fails."""
        with self.records.tracking(deadline) as voter_list:
            return queries.list_holders(self.voters, voter_list, deadline=deadline)

    def tenures(
        self,
        role: str,
        *,
        current: Tenure | None = None,
        limit: int = TENURES,
        fills_gaps: bool = False,
        earliest: bool = False,
        deadline: Deadline | None = None,
    ) -> list[HistoryEntry]:
        """Return the latest tenures of `role` that a quorum knows to be chosen, newest first.

        This first asks for the current tenure, unless the caller passes it as `current`. With `current`,
        `role` must be the name that the voters know.

        Tenures may be missing if voters have forgotten them or were added later; see `consensus/history.py`.
        With `fills_gaps`, the other voters then get some time to answer too. With `earliest`, each tenure has
        the time of the first voter that has logged it.
        """
        deadline = deadline or Deadline(DEFAULT_TIMEOUT_S)
        name = role
        if current is None:
            name, outcome = self.who_is_meant(role, deadline=deadline)
            current = outcome.tenure
        with self.records.tracking(deadline) as voter_list:
            return queries.list_tenures(
                self.voters,
                voter_list,
                name,
                current=current,
                limit=limit,
                fills_gaps=fills_gaps,
                earliest=earliest,
                deadline=deadline,
            )

    def _claim(self, leased: bool) -> bytes:
        """Return a random claim for a tenure with a holder. It has the LEASED prefix only if `leased`."""
        claim = self.voters.rng.id()
        if leased:
            return marked_claim(claim, LEASED)
        return claim if kind_of_claim(claim) is HolderKind.UNMARKED else self._claim(False)

    def _node_named(self, name: str) -> str:
        """Return Serf's spelling of a node name, which may have been typed in another form or case."""
        if name == self.node:
            return name
        names = [node.name for node in self.members()]
        known = known_as(name, names)
        return known if known in names else check_visible(name, "node name")

    def _run(
        self,
        order: Order,
        deadline: Deadline | None,
        quorum_func: Callable[[int], int] | None = None,
        probe: VacancyProbe | None = None,
    ) -> Outcome:
        """Run an operation whose role and holder are spelt as a user typed them."""
        deadline = deadline or Deadline(DEFAULT_TIMEOUT_S)
        if order.purpose is not Purpose.QUERY and not self._changes_work_locks:
            check_no_lock(order.role)
        gives_role = order.purpose in (Purpose.ELECT, Purpose.TRANSFER) and not is_reserved(order.role)
        if gives_role and not self._ignores_leave:
            self.check_not_leaving(order.to or order.node)
        if order.holder is not None:
            order = order._replace(holder=self._node_named(order.holder))
        forgets = order.purpose is Purpose.FORGET
        role = self.names.name_of(order.role, holder=order.holder, forgets=forgets, deadline=deadline)
        if order.purpose is Purpose.ELECT and self.names.for_elections(role) != role:
            # The role exists under two Unicode forms of its name, and elections use only one form. Elect
            # nobody while a node still holds the role under the other form.
            outcome = self.who(role, deadline=deadline)
            if outcome.tenure is None:
                return outcome
            if outcome.tenure.holder is not None:
                is_own = outcome.tenure.holder == self.node
                return outcome._replace(verdict=Verdict.HELD if is_own else Verdict.LOST)
            role = self.names.for_elections(role)
        order = order._replace(role=role, reason=usable_reason(order.reason))
        if order.purpose is Purpose.ELECT:
            self.names.check_new(role, deadline)
        outcome = self._run_exactly(order, deadline, quorum_func, probe)
        is_win = outcome.verdict in (Verdict.WON, Verdict.HELD, Verdict.TRANSFERRED)
        tenure = outcome.tenure
        if is_win and tenure and tenure.holder == self.node and not tenure.kind.expires:
            self._network.report_win()  # for `--take-over`, which never takes a leased role
        return outcome

    def _run_exactly(
        self,
        order: Order,
        deadline: Deadline,
        quorum_func: Callable[[int], int] | None = None,
        probe: VacancyProbe | None = None,
    ) -> Outcome:
        """Run an operation whose names are spelt as the voters know them."""
        with self.records.tracking(deadline) as voter_list:
            wanted = None if quorum_func is None else partial(_required_votes, quorum_func)
            at_least = 0 if wanted is None else wanted(voter_list)
            population = max(voter_set.n for voter_set in voter_list.voter_sets)
            if at_least > population:
                raise BadInput(
                    f"the quorum function asks for {at_least} of {population} votes",
                    hint="change the quorum_func that your program passes to Polity, so that it returns at "
                    f"most {population}, the number of voters",
                )
            local = None if order.purpose is Purpose.QUERY else self._local_register(order.role, voter_list)
            if probe is not None and order.fills_vacancy:
                local = probe.register_of(order.role, voter_list)
            return run_operation(
                self.voters,
                order._replace(at_least=at_least),
                voter_list,
                local=local,
                deadline=deadline,
                at_least_of=wanted,
                probe=None if order.fills_vacancy else probe,
            )

    def _local_register(self, role: str, voter_list: VoterList) -> Register | None:
        """Return the role's register from this node's ledger, which may save the operation a round trip.

        Returns None unless this node's voter is listed in `voter_list` and is in the same epoch. An election
        based on a register of another epoch would be refused by all voters, and end as UNKNOWN.
        """
        view = self.ledger_reader.read(lambda ledger: ledger.view(role), None)
        if view is None:
            return None
        me, register = view
        # A change does not copy settled roles to a new voter, so it may lack a role that has long been held.
        may_be_new = voter_list.epoch > 1 and any(node.auto for node in self.last_members)
        if may_be_new and register == Register():
            return None
        is_current = (me.polity, me.epoch) == (voter_list.polity, voter_list.epoch)
        return register if is_current and voter_list.node_of(me.voter) == self.node else None


def _required_votes(quorum_func: Callable[[int], int], voter_list: VoterList) -> int:
    return max(quorum_func(voter_set.n) for voter_set in voter_list.voter_sets)
