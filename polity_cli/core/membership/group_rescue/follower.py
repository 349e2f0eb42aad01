"""Moves this node into the cluster that a rescue has created, and restores that cluster's quorum rule.

While all nodes belong to one cluster and no step of a rescue remains, this sends no messages.
"""

import threading
from collections import defaultdict
from collections.abc import Callable, Collection

from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import group_rescue as rules
from polity_cli.core.consensus.group_rescue import AnnouncedRescue, ReasonToStay
from polity_cli.core.consensus.machine import Randomness
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.membership.group_rescue.notes import NoteStore
from polity_cli.core.membership.group_rescue.survey import Surveyor
from polity_cli.core.membership.rescue import follow
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.operations.drains import seems_drained
from polity_cli.core.operations.reconfigure import reconfigure
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.transport.spares import NO_CLUSTER, cluster_label
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.core.wire.fields import Garbled
from polity_cli.core.wire.rescue_notes import RESCUE
from polity_cli.errors import PolityError, SerfError
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

_LONGEST_DELAY_S = 15.0
"""A node follows within this time after its work has stopped."""
_CHANGE_TIMEOUT_S = 60.0
"""Nobody waits for the change, and it may have to copy many roles."""
_SAMPLE = 3
"""How many nodes of each cluster are asked. Asking all would connect every node to every other."""
_FRUITLESS_QUESTIONS = 8
"""How often a node asks about one voter list. Hooks never answer, and the others may not know."""
_ADVICE = {
    ReasonToStay.TWO_SUCCESSORS: "Choose one, and see `polity dissolve --help` for giving up the other",
    ReasonToStay.OLD_QUORUM: "If the old voters are back, see `polity dissolve --help`",
    ReasonToStay.NO_NEW_QUORUM: "Check it with `polity voters` on one of its nodes",
    ReasonToStay.PIN: "Stop the service, and then run `polity dissolve --yes` on this node",
    ReasonToStay.WORK: "It joins when that has stopped",
}


class RescueFollower:
    """The agent's part in rescues. `affiliation` returns the current state of this node."""

    def __init__(self, client: Client, node: str, affiliation: Callable[[], Affiliation]) -> None:
        self._client = client
        self._node = node
        self._affiliation = affiliation
        self._store = NoteStore(client.settings, node)
        self._rng = SystemRandomness()
        self._is_due = threading.Event()
        self._logged_reason: ReasonToStay | None = None
        self._asked_about: VoterList | None = None
        self._questions = 0

    @property
    def topics(self) -> dict[str, Topic]:
        return {RESCUE: Topic(self._answer, reads_disk=True)}

    def check_soon(self) -> None:
        """Request a check, because the members or the voter list have changed. Thread-safe."""
        self._is_due.set()

    def run(self, stop: Stop) -> None:
        repeats = 0
        failures = 0
        while True:
            if self._is_due.wait(backoff_s(repeats, MEMBERS_CACHE_S, _LONGEST_DELAY_S) if repeats else None):
                self._is_due.clear()
                repeats = 0
            if stop.wait(MEMBERS_CACHE_S):  # an earlier session might not see the change yet
                return
            try:
                with self._client.session(stop) as session:
                    repeats = 0 if self.check(session) else repeats + 1
            except (PolityError, OSError) as error:
                repeats += 1
                if not isinstance(error, SerfError):  # the voter logs that
                    failures += 1
                    logger.warning("cannot check for a rescue: %s", error, extra=occurrence(failures))

    def check(self, session: Session) -> bool:
        """Take the step that is due, if any. Returns False if the check must be repeated."""
        voter_list = known_record(session)
        if voter_list is None:
            return True
        surveyor = Surveyor(self._store, session)
        samples = _sample_each_cluster(session, self._rng)
        peers = samples.pop(cluster_label(voter_list), set())
        strangers = set().union(*samples.values())
        is_informed = self._learn_from(peers, surveyor, voter_list)

        # A non-voter that has run a rescue has no tag.
        announced = self._store.read().rescues
        rescuers = {each.rescuer for each in announced if voter_list.polity in each.predecessors}
        strangers |= (rescuers & surveyor.alive()) - {self._node}
        if strangers and self._follow(surveyor, voter_list, strangers, peers):
            return False
        return self._complete(session, surveyor, voter_list) and is_informed and not strangers

    def _answer(self, request: Body) -> Body:
        if "step" in request:
            self.check_soon()
        try:
            return self._store.answer(request)
        except (PolityError, Garbled) as error:
            logger.warning("cannot take part in a rescue: %s", error)
            return {}

    def _learn_from(self, peers: Collection[str], surveyor: Surveyor, voter_list: VoterList) -> bool:
        """Learn what the next rescue needs, while there are nodes that know it. Returns True when done.

        That is which voters are replaceable, and which clusters this one has replaced.
        """
        settings = self._store.settings
        members = surveyor.members()
        listed = {entry.node for entry in voter_list.voters}
        memory = VoterMemory(settings.state_dir, settings.namespace, self._node)
        unknown = listed - {member.name for member in members} - memory.replaceable(members, listed)
        cluster_id = voter_list.polity
        lacks_rescue = floor_of(cluster_id) and not self._store.read().rescue_of(cluster_id)
        if voter_list != self._asked_about:
            self._asked_about = voter_list
            self._questions = 0
        is_in_group = any(member.auto for member in members)
        if not is_in_group or not (unknown or lacks_rescue) or self._questions >= _FRUITLESS_QUESTIONS:
            return True
        self._questions += 1
        anybody = sorted(surveyor.alive() - {self._node, *peers})[:_SAMPLE]  # non-voters outlive deployments
        for reply in surveyor.ask_notes({*peers, *anybody}, {}).values():
            memory.replaceable(members, listed, reply.replaceable & unknown)
            if rescue := reply.notes.rescue_of(cluster_id):
                self._save(rescue)
        return False

    def _follow(self, surveyor: Surveyor, old: VoterList, strangers: set[str], peers: set[str]) -> bool:
        """Join the successor of this node's cluster if the rules allow it, and return True if so."""
        listed = {entry.node for entry in old.voters}
        if surveyor.has_permanent_voter():
            return False  # a cluster with permanent voters is rescued by hand
        replies = surveyor.ask_notes({self._node, *strangers}, {}).values()
        if not any(old.polity in each.predecessors for reply in replies for each in reply.notes.rescues):
            return False

        census, _ = surveyor.census(strangers | peers | (listed & surveyor.alive()))
        # The census has no answer from this agent if it is overloaded, and silence does not mean "idle".
        own = self._affiliation()
        me = census.survivors[self._node]._replace(
            has_quorum=own.has_quorum, has_work=own.has_work, has_pin=own.has_pin
        )
        census = census._replace(survivors={**census.survivors, self._node: me})
        decision = rules.successor_to_follow(census, self._node)
        if isinstance(decision, ReasonToStay) and decision != self._logged_reason:
            self._logged_reason = decision
            logger.warning(
                "this node does not join the rescued cluster, because %s. %s",
                decision.value,
                _ADVICE[decision],
            )
        if not isinstance(decision, AnnouncedRescue):
            return False

        self._save(decision)
        with self._store.open_ledger() as ledger:
            kept = follow(ledger, me.voter, census.clusters[decision.polity], self._rng)
        if kept is not None:
            self._logged_reason = None
            logger.warning(
                "joined cluster %s, which `polity voters rescue` created on %s; the old ledger is kept in %s",
                decision.polity.hex(),
                decision.rescuer,
                kept,
            )
        return True

    def _complete(self, session: Session, surveyor: Surveyor, voter_list: VoterList) -> bool:
        """Restore the old quorum rule and remove a stand-in. Returns False if a change is still due."""
        rescue = self._store.read().rescue_of(voter_list.polity)
        if rescue is None or rescue.is_complete or voter_list.is_joint:
            return True
        voters = voter_list.current
        rescue = self._save(rules.remaining_steps(rescue, voters))
        alive = {entry.node: entry.voter for entry in voters.voters if entry.node in surveyor.alive()}
        has_spare = any(
            member.may_be_spare
            and member.auto == cluster_label(voter_list)
            and member.name not in alive
            and not seems_drained(session, member.name)
            for member in session.members()
        )
        target = rules.restored(rescue, voters, alive.values(), has_spare=has_spare)
        if self._node not in alive or target == voters:
            return True

        census, _ = surveyor.census(alive)
        rescue = self._save(census.rescues.get(voter_list.polity, rescue))
        informed = [
            node
            for node, each in census.survivors.items()
            if each.polity == voter_list.polity and each.notes and each.notes.rescue_of(each.polity)
        ]
        target = rules.restored(rescue, voters, census.responding(voter_list), has_spare=has_spare)
        if target != voters and self._node == min(informed, default=None):
            logger.info("completing the rescue: %d voters, with the quorum rule %s", target.n, target.rule)
            reconfigure(session, voter_list, target, deadline=Deadline(_CHANGE_TIMEOUT_S), retry=False)
        return False

    def _save(self, rescue: AnnouncedRescue) -> AnnouncedRescue:
        notes = self._store.change(lambda notes: rules.learn(notes, rescue))
        return notes.rescue_of(rescue.polity) or rescue


def _sample_each_cluster(session: Session, rng: Randomness) -> dict[str, set[str]]:
    """Return a few random live nodes for each cluster that the other nodes' tags show."""
    samples: dict[str, set[str]] = defaultdict(set)
    others = [each for each in session.members() if each.may_be_spare and each.name != session.node]
    for member in sorted(others, key=lambda _: rng.jitter()):
        if member.auto != NO_CLUSTER and len(samples[member.auto]) < _SAMPLE:
            samples[member.auto].add(member.name)
    return samples
