"""Runs `polity voters rescue` together with the other survivors."""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from polity_cli.core.client.sightings import STILL_HEARD
from polity_cli.core.config.duration import DEFAULT_LEASE_S
from polity_cli.core.consensus import group_rescue as rules
from polity_cli.core.consensus import lease_list
from polity_cli.core.consensus import rescue as ledger_rules
from polity_cli.core.consensus.group_rescue import AnnouncedRescue, Census
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.machine import Randomness
from polity_cli.core.consensus.messages import Register, RunningLease
from polity_cli.core.consensus.rollback import rollback_problem
from polity_cli.core.consensus.tenure import check_role
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.membership.group_rescue.notes import RESERVATION_S
from polity_cli.core.membership.group_rescue.survey import Surveyor
from polity_cli.core.membership.rescue import Inheritance, Rescued, all_registers, carry_out
from polity_cli.core.operations.remote_ledgers import LedgerExtract
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import ElectionAborted, PolityError, Unfit
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop

TIMEOUT_S = 4 * RESERVATION_S
"""Long enough for a killed rescue's reservations and a default lease to expire."""
_LOGS_S = RESERVATION_S / 3
"""The logs must not cost a rescue its reservations. Each job's latest exit code is in its register too."""
_RETRY_S = 1.0
_AGAIN = "and run this command again"


class _NotYet(Unfit):
    """An obstacle that may go away by itself."""


class RescueCoordinator:
    """Rescues the cluster on one node. `on_wait` is called with each new reason for a delay."""

    def __init__(
        self,
        surveyor: Surveyor,
        *,
        also: Collection[str] = (),
        jump: int = ledger_rules.TERM_JUMP,
        rng: Randomness,
        stop: Stop,
        on_wait: Callable[[str], None] = lambda reason: None,
    ) -> None:
        self._surveyor = surveyor
        self._node = surveyor.node
        settings = surveyor.store.settings
        self._path = ledger_path(settings.state_dir, settings.namespace, surveyor.node)
        self._also = [check_role(role) for role in also]
        self._jump = jump
        self._rng = rng
        self._stop = stop
        self._on_wait = on_wait

    def run(self, deadline: Deadline) -> Rescued:
        """Rescue the cluster. With a permanent voter, use only this node's ledger. Raises PolityError."""
        reason = ""
        while True:
            try:
                return self._attempt()
            except _NotYet as obstacle:
                self._check_not_interrupted()
                if not deadline.left_s():
                    raise Unfit(f"nothing was changed: {obstacle}", hint=obstacle.hint) from None
                if reason != str(obstacle):
                    reason = str(obstacle)
                    self._on_wait(reason)
            self._stop.wait(_RETRY_S * (1 + self._rng.jitter()))

    def _attempt(self) -> Rescued:
        census, incomplete = self._surveyor.census(self._surveyor.alive())
        self._check_not_interrupted()
        old = rules.main_cluster(census, self._node)
        if old is not None:
            self._check_is_lost(census, old)
        if old is None or census.permanent_voters(old):
            return self._rescue_alone(census)
        if incomplete:
            raise _no_answer(incomplete)

        attempt = self._rng.id()
        participants = sorted(node for node, each in census.survivors.items() if each.notes is not None)
        try:
            # Concurrent rescues meet at the first node, so that one of them gets all the others.
            self._reserve(participants[:1], attempt)
            self._reserve(participants[1:], attempt)
            return self._rescue_together(census, old, attempt, participants)
        finally:
            with suppress(PolityError):  # the reservations expire anyway
                self._surveyor.ask_notes(participants, {"step": "release", "attempt": attempt})

    def _rescue_alone(self, census: Census) -> Rescued:
        with self._surveyor.store.open_ledger() as ledger:
            registers = all_registers(ledger)
        self._check_serf_knows_losses(census, registers)
        self._check_not_interrupted()
        return carry_out(self._path, self._node, also=self._also, jump=self._jump, rng=self._rng)

    def _check_is_lost(self, census: Census, old: VoterList) -> None:
        _check_no_quorum(census, self._node)
        if not self._surveyor.members() and old.node_of(census.survivors[self._node].voter) != self._node:
            raise Unfit(
                f"nothing was changed: {self._node} is not one of the voters, and cannot ask the other "
                "survivors, because its Serf agent does not answer",
                hint=f"start Serf and `polity agent` on {self._node}, {_AGAIN}",
            )
        if self._surveyor.hears_quorum(census, old):
            raise Unfit("nothing was changed: the voters are not lost", hint=STILL_HEARD)
        if awaited := rules.awaited_nodes(census):
            raise _NotYet(
                f"there may still be a quorum: Serf shows {', '.join(awaited)} as alive, but polity does not "
                "answer there",
                hint="start `polity agent` there, which may restore the quorum. If that is impossible, stop "
                f"Serf there too, {_AGAIN}",
            )
        _check_no_rollbacks(census, old, self._node)

    def _check_serf_knows_losses(self, census: Census, registers: Mapping[str, Register]) -> None:
        """Wait for Serf to notice each dead holder. Otherwise `pending_steps` would omit its roles."""
        holders = {ledger_rules.newest(register)[0].holder for register in registers.values()}
        for node in sorted(census.silent.intersection(holders)):
            if self._surveyor.is_unreachable(node):
                raise _NotYet(
                    f"{node} does not answer, but Serf still shows it as alive",
                    hint=f"wait until `serf members` shows it as failed, or stop Serf there, {_AGAIN}",
                )

    def _reserve(self, nodes: Collection[str], attempt: bytes) -> None:
        replies = self._surveyor.ask_notes(nodes, {"step": "reserve", "attempt": attempt, "by": self._node})
        for reply in replies.values():
            if reply.notes.attempt != attempt:
                raise _other_rescue(reply.notes.by)
        if missing := set(nodes) - replies.keys():
            raise _no_answer(missing)

    def _rescue_together(
        self, census: Census, old: VoterList, attempt: bytes, participants: Collection[str]
    ) -> Rescued:
        self._check_unchanged(census, participants)
        extracts = self._read_ledgers(census)
        registers = ledger_rules.merged(each.registers for each in extracts.values())
        leases = [*each.leases for each in extracts.values()]
        work_leases = lease_list.of_work(leases)
        _check_work_is_known(census, registers, work_leases)
        self._check_serf_knows_losses(census, registers)
        logs = self._surveyor.logs(census, ledger_rules.jobs_in(registers), Deadline(_LOGS_S))

        floor = rules.highest_floor(census)
        cluster_id = ledger_rules.successor_id(registers, floor, self._jump, self._rng)
        is_stand_in = self._node not in census.replaceable | self._surveyor.permanent_nodes()
        rescue = rules.new_rescue(census, self._node, cluster_id, is_stand_in=is_stand_in)
        self._announce(census, participants, attempt, rescue)

        others = sorted((node, each) for node, each in census.survivors.items() if node != self._node)
        knows_leases = any(old.node_of(census.survivors[node].voter) == node for node in extracts)
        known_s = lease_list.longest_s(work_leases)
        inheritance = Inheritance(
            polity=cluster_id,
            old=old,
            floor=floor,
            registers=registers,
            leased_s=known_s if knows_leases else max(known_s, DEFAULT_LEASE_S),
            elections=lease_list.of_elections(leases),
            knows_leases=knows_leases,
            sources=tuple(sorted(extracts)),
            left_out=tuple(sorted(census.silent | (census.survivors.keys() - set(participants)))),
            logs=logs,
            pinned=tuple(node for node, each in others if each.has_pin),
            busy=tuple(node for node, each in others if each.has_work and not each.has_pin),
        )
        return carry_out(
            self._path,
            self._node,
            also=self._also,
            jump=self._jump,
            rng=self._rng,
            inheritance=inheritance,
            check=lambda: self._check_still_reserved(attempt),
        )

    def _check_unchanged(self, census: Census, participants: Collection[str]) -> None:
        """Start again if an earlier rescue has completed between the survey and the reservations."""
        now = self._surveyor.identify(participants)
        if missing := set(participants) - now.keys():
            raise _no_answer(missing)
        if any(now[node].voter != census.survivors[node].voter for node in participants):
            raise _other_rescue()

    def _read_ledgers(self, census: Census) -> dict[str, LedgerExtract]:
        replaced = rules.replaced_clusters(census)
        extracts = {}
        for node, survivor in census.survivors.items():
            if survivor.voter_list is None or survivor.polity not in replaced:
                continue
            if extract := self._surveyor.extract(node, survivor.voter_list):
                extracts[node] = extract
            elif survivor.notes is not None:
                raise _no_answer([node])
        return extracts

    def _announce(
        self, census: Census, nodes: Collection[str], attempt: bytes, rescue: AnnouncedRescue
    ) -> None:
        request = {"step": "announce", "attempt": attempt, "succession": rescue}
        replies = self._surveyor.ask_notes(nodes, request)
        if missing := set(nodes) - replies.keys():
            raise _no_answer(missing)
        for node, reply in replies.items():
            surveyed = census.survivors[node].notes
            assert surveyed is not None
            if not rules.has_agreed(surveyed, reply.notes, attempt, rescue):
                raise _other_rescue()

    def _check_still_reserved(self, attempt: bytes) -> None:
        self._check_not_interrupted()
        if self._surveyor.store.read().attempt != attempt:
            raise _other_rescue()

    def _check_not_interrupted(self) -> None:
        if self._stop.is_set():
            raise ElectionAborted(
                "the rescue was interrupted, and nothing was changed", may_take_effect=False
            )


def check_own_cluster_is_lost(surveyor: Surveyor) -> None:
    """Raise Unfit if the cluster of the surveyor's ledger has a quorum. Any node's session can tell that."""
    census, _ = surveyor.census(surveyor.alive())
    cluster_id = census.survivors[surveyor.node].polity
    if cluster_id in census.clusters and census.has_quorum(cluster_id):
        raise _quorum_error(census, cluster_id, surveyor.node)


def _check_work_is_known(
    census: Census, registers: Mapping[str, Register], leases: Collection[RunningLease]
) -> None:
    """Wait for work whose lease or pin only the lost voters knew. The new cluster would start it again."""
    tenures = {role: ledger_rules.newest(register)[0] for role, register in registers.items()}
    for node, survivor in sorted(census.survivors.items()):
        pinned = {role for role, tenure in tenures.items() if tenure.is_pinned and tenure.holder == node}
        leased = {lease.role for lease in leases if lease.node == node}
        unknown = [role for role in survivor.held_roles if role not in leased and lock_of(role) not in pinned]
        if unknown or (survivor.has_work and not (pinned if survivor.has_pin else leased)):
            raise _NotYet(
                f"a job or service is still running on {node}, and no survivor knows when it will stop",
                hint=f"stop it, {_AGAIN}. If a service is pinned or has already stopped, run "
                f"`systemctl restart polity-service@NAME` on {node}",
            )


def _check_no_quorum(census: Census, node: str) -> None:
    for cluster_id in census.clusters:
        if census.has_quorum(cluster_id):
            raise _quorum_error(census, cluster_id, node)


def _quorum_error(census: Census, cluster_id: bytes, node: str) -> Unfit:
    voters = ", ".join(entry.node for entry in census.clusters[cluster_id].voters)
    rescue = census.rescues.get(cluster_id)
    own = census.survivors[node]
    if rescue is None:
        problem = f"the cluster still has a quorum of its voters ({voters})"
    else:
        problem = f"the cluster was already rescued on {rescue.rescuer}, and has a quorum"
    if own.voter_list is None or own.polity == cluster_id:
        hint = "no rescue is needed. If commands fail on this node, run `polity doctor`"
    elif rescue is not None and own.polity in rescue.predecessors:
        hint = f"{node} joins it as soon as it is idle; check that with `polity voters`"
    else:
        problem = f"another cluster on this Serf network has a quorum of its voters ({voters})"
        hint = f"to see what {node} would lose by joining that cluster, run `polity dissolve`"
    return Unfit(f"nothing was changed: {problem}", hint=hint)


def _check_no_rollbacks(census: Census, old: VoterList, node: str) -> None:
    """Refuse beside voters that look like a quorum, but can never vote again. Waiting would not help."""
    rolled_back = census.decisive_rollbacks(old)
    responding = census.responding(old)
    live = {entry.node for entry in old.voters if entry.voter in responding or entry.node in census.silent}
    intact = sorted(live.difference(rolled_back))
    others = [name for name in rolled_back if name != node]
    if node in rolled_back and intact:
        hint = (
            f"run this command on {intact[0]} instead, which may have newer votes. If that is impossible, "
            f"stop Serf there, {_AGAIN}"
        )
    elif others:
        hint = f"on {', '.join(others)}, {REPLACE_LEDGER}. Then run this command again"
    else:
        return  # if this node's own ledger is the only one, an old state is better than none
    problem, _ = rollback_problem(rolled_back)
    raise Unfit(f"nothing was changed: {problem}", hint=hint)


def _other_rescue(node: str = "") -> _NotYet:
    return _NotYet(
        f"another rescue is in progress on {node or 'one of the survivors'}",
        hint="wait for it, and then check the result with `polity voters`",
    )


def _no_answer(nodes: Collection[str]) -> _NotYet:
    return _NotYet(
        f"`polity agent` on {', '.join(sorted(nodes))} answers only some of the rescue's requests",
        hint="its disk may be full or slow; check that with `polity doctor`, or disable any cron line for "
        f"that agent and stop it, {_AGAIN}",
    )
