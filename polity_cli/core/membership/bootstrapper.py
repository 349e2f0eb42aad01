"""Runs in `polity agent` while its node belongs to no cluster, and implements the option --expect.

A bootstrap connects to every tagged node, and concurrent attempts interrupt each other. So the first few
agents by name take turns, and the others only answer. Safety does not depend on the turns.

    _Gathering  -> _InLine      the expected agents are up
    _InLine     -> _InLine      the agents have changed, or another one has begun an attempt
    _InLine     -> _Gathering   too few agents are left
    _InLine     -> _Barred      the attempt has found nodes of an older cluster
    _Barred     -> _Gathering   those nodes have left
    any state   -> _InCluster   the ledger has a voter list
    _InCluster  -> _Gathering   it has none, for example after `polity dissolve`
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.former_ledgers import renamed_host_error
from polity_cli.core.client.large_groups import all_await_cluster, is_large_group
from polity_cli.core.client.session import Session
from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.settings import namespace_option
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.membership.auto_bootstrap import (
    SecondClusterRefused,
    are_expected_agents_up,
    bootstrap_or_join,
    second_cluster_error,
)
from polity_cli.core.membership.bootstrap import TAG_SPREAD_S, expected_voters
from polity_cli.core.membership.unused_ledgers import find_unused_ledgers
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.operations.existing_cluster import find_existing_cluster
from polity_cli.core.operations.group_start import bootstrap_ballot
from polity_cli.core.operations.starting_agents import MIN_VOTERS
from polity_cli.core.operations.voter_list import ask_for_voter_list, fetch_voter_list
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import ANSWER_S, GOSSIP_TICK_S, Node
from polity_cli.errors import LedgerError, NoQuorum, NotFounded, PolityError, SerfUnreachable
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop, Wakeup

REMINDER_S = 60.0
"""An agent that has no cluster after this time logs what is missing."""
_TURN_S = TAG_SPREAD_S + 2 * ANSWER_S
"""The time from an agent's turn to its first message. It waits for late tags and for silent non-voters."""
_COORDINATORS = 5
"""How many agents get a turn. More would not help, because a bootstrap needs answers from these too."""
_ATTEMPT_S = DEFAULT_TIMEOUT_S
_RECHECK_S = 3.0
"""The delay after a failure of Serf or the ledger, and after an attempt that has not failed."""
_RETRY_S = 2.0, 300.0
"""The first and longest retry delays. An attempt that a dead node blocks sends Serf queries."""


class _InCluster(NamedTuple):
    """The node belongs to a cluster. An agent assumes this until its first check."""


class _Gathering(NamedTuple):
    """Too few agents are up, or this one may not bootstrap."""


class _InLine(NamedTuple):
    """This agent bootstraps at `turn`, unless `agents` change or an attempt after `ballot` reaches it."""

    agents: list[str]
    ballot: Ballot
    turn: Deadline


class _Barred(NamedTuple):
    """These nodes have prevented a bootstrap. Endless retries would find them silent one day."""

    nodes: tuple[str, ...]


class _TurnLost(Exception):
    """Another agent goes first after all."""


class _OneTimeReminder:
    """Logs a message once, after REMINDER_S."""

    def __init__(self) -> None:
        self._due = Deadline(REMINDER_S)
        self._is_logged = False

    def call_if_due(self, log: Callable[[], None]) -> float:
        """Return the seconds until this should be called again."""
        if not self._is_logged and not self._due.left_s():
            self._is_logged = True
            log()
        return inf if self._is_logged else self._due.left_s()


class Bootstrapper:
    """Waits for a cluster, and with `may_bootstrap` creates it once the expected agents are up."""

    def __init__(self, client: Client, stop: Stop, *, may_bootstrap: bool) -> None:
        self._client = client
        self._stop = stop
        self._may_bootstrap = may_bootstrap
        self._wakeup = Wakeup()
        self._state: _InCluster | _Gathering | _InLine | _Barred = _InCluster()
        self._reminder = _OneTimeReminder()

    def on_new_members(self) -> None:
        """Report a change of Serf's members. May be called from any thread."""
        if not isinstance(self._state, _InCluster):
            self._wakeup.wake()

    def on_new_voter_list(self) -> None:
        """Report that the ledger has another voter list, or none. May be called from any thread."""
        self._wakeup.wake()

    def run(self) -> None:
        failures = 0
        while not self._stop.is_set():
            try:
                with self._client.session(self._stop) as session:
                    wait_s = self.check(session)
                if not isinstance(self._state, _InLine):  # waiting for another agent is no success
                    failures = 0
            except SerfUnreachable, LedgerError:  # the voter logs these
                wait_s = _RECHECK_S
            except PolityError as error:
                failures += 1
                wait_s = backoff_s(failures, *_RETRY_S)
                if not self._stop.is_set():
                    logger.warning(
                        "cannot bootstrap the cluster: %s; %s", error, error.hint, extra=occurrence(failures)
                    )
            self._sleep(wait_s)

    def _sleep(self, seconds: float) -> None:
        """Sleep for this time, or until shortly after a change."""
        end_s = monotonic() + seconds
        with self._stop.waking(self._wakeup.wake):
            if not self._stop.is_set():
                self._wakeup.sleep(seconds)
        if monotonic() < end_s:
            self._stop.wait(MEMBERS_CACHE_S)  # or the next session might still see the old members

    def check(self, session: Session) -> float:
        """Do what is due, and return the seconds until the next check. Raises PolityError."""
        if known_record(session) is not None:
            if not isinstance(self._state, _InCluster):
                self._warn_about_unused_ledgers(session)
            self._state = _InCluster()
            return inf
        if isinstance(self._state, _InCluster):
            self._state = _Gathering()
            self._reminder = _OneTimeReminder()

        members = session.members()
        present = {node.name for node in members if node.status != MemberStatus.LEFT}
        if isinstance(self._state, _Barred) and present.intersection(self._state.nodes):
            return inf
        if not self._may_bootstrap or not are_expected_agents_up(members):
            self._state = _Gathering()
            return self._reminder.call_if_due(partial(_log_next_step, session, members))

        self._state = line = self._place_in_line(session)
        if left_s := line.turn.left_s():
            return min(left_s, self._reminder.call_if_due(partial(_log_coordinator, line)))
        return self._take_turn(session, line)

    def _place_in_line(self, session: Session) -> _InLine:
        agents = _agents_in_order(session.members())
        ballot = bootstrap_ballot(session)
        delay_s = _turn_delay_s(session.node, agents)
        if isinstance(self._state, _InLine):
            if ballot != self._state.ballot:
                delay_s += _ATTEMPT_S
            elif agents == self._state.agents:
                return self._state
        return _InLine(agents, ballot, Deadline(delay_s))

    def _take_turn(self, session: Session, line: _InLine) -> float:
        try:
            _bootstrap(session, line)
        except _TurnLost:
            return GOSSIP_TICK_S
        except SecondClusterRefused as refusal:
            self._state = _Barred(refusal.nodes)
            raise
        except PolityError:
            self._state = line._replace(ballot=bootstrap_ballot(session))  # not another agent's attempt
            raise
        return _RECHECK_S

    def _warn_about_unused_ledgers(self, session: Session) -> None:
        """Warn only once there is a cluster. Serf then lists any nodes that share the directory."""
        members = [node.name for node in session.members()]
        if unused := find_unused_ledgers(self._client.settings, members, known_record(session)):
            logger.warning("%s. To prevent that, %s", unused.text, unused.hint)


def _agents_in_order(members: Sequence[Node]) -> list[str]:
    """Return the nodes with --expect. Permanent voters come last: `polity init` sets the same tag."""
    order = sorted((not node.auto, node.name) for node in members if node.is_live_voter and node.expects)
    return [name for _, name in order]


def _turn_delay_s(node: str, agents: list[str]) -> float:
    if node not in agents[:_COORDINATORS]:
        return inf
    return GOSSIP_TICK_S + _TURN_S * agents.index(node)


def _check_turn(session: Session, line: _InLine) -> None:
    """Raise _TurnLost if an earlier agent's tag or another attempt has arrived since the turn began."""
    agents = _agents_in_order(session.members())
    has_moved_back = _turn_delay_s(session.node, agents) > _turn_delay_s(session.node, line.agents)
    if has_moved_back or bootstrap_ballot(session) != line.ballot:
        raise _TurnLost


def _bootstrap(session: Session, line: _InLine) -> None:
    with suppress(NotFounded):
        fetch_voter_list(session, Deadline(DEFAULT_TIMEOUT_S))
        return
    give_way = partial(_check_turn, session, line)
    voter_list, is_new = bootstrap_or_join(session, deadline=Deadline(_ATTEMPT_S), give_way=give_way)
    if is_new:
        logger.info("bootstrapped the cluster with %d voters", len(voter_list.voters))
    else:
        logger.info("joined the existing cluster %s", voter_list.polity.hex())


def _log_coordinator(line: _InLine) -> None:
    logger.warning(
        "the cluster is not bootstrapped yet, although enough agents are up. If that lasts, see the log of "
        "`polity agent` on %s",
        " or ".join(line.agents[:2]),
    )


def _log_next_step(session: Session, members: Sequence[Node]) -> None:
    voters = {node.name for node in members if node.is_live_voter}
    if session.node not in voters:
        return
    is_new_group = is_large_group(members) and all_await_cluster(members)
    try:
        if not is_new_group and ask_for_voter_list(session, Deadline(DEFAULT_TIMEOUT_S)):
            return
    except NoQuorum as error:
        logger.warning("this node belongs to no cluster yet: %s; %s", error, error.hint)
        return
    needed = max(expected_voters(members), MIN_VOTERS)
    if renamed := renamed_host_error(session):
        logger.warning("%s; %s", renamed, renamed.hint)
    elif existing := find_existing_cluster(session, Deadline(DEFAULT_TIMEOUT_S)):
        refusal = second_cluster_error(existing, session)
        logger.warning("%s; %s", refusal, refusal.hint)
    elif len(voters) < needed:
        logger.warning(
            "the cluster is not bootstrapped yet, because Serf shows only %d of %d voters; %s",
            len(voters),
            needed,
            missing_voters_hint(members),
        )
    else:
        logger.warning(
            "the cluster is not bootstrapped yet, and the first election will fail if a node is down by "
            "then. Once all nodes have joined, run `polity found%s`",
            namespace_option(session.namespace),
        )
