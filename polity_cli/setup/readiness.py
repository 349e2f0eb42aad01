"""Waits for each stage of a node's startup. A stage that times out raises its last error."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.client import open_session
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.voter_change import MOST_VOTERS
from polity_cli.core.membership import bootstrap, voters
from polity_cli.core.membership.auto_bootstrap import bootstrap_or_join
from polity_cli.core.membership.voters import VoterListStatus
from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.doctor.direct import check_direct
from polity_cli.doctor.finding import FAIL, OK
from polity_cli.doctor.node import check_voter
from polity_cli.doctor.serf_unit import serf_failure
from polity_cli.errors import (
    FoundingRefused,
    NoQuorum,
    NotFounded,
    OutcomeUnknown,
    PolityError,
    SerfError,
    SerfRequestError,
    SerfUnreachable,
    Unfit,
)
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Ack
from polity_cli.setup.addresses import parse
from polity_cli.setup.node import NodeSetup
from polity_cli.setup.scout import join_error
from polity_cli.system.clock import Deadline, sleep

_ATTEMPT_S = 10.0
"""The timeout for one attempt to bootstrap or join.

This is enough time for hooks to bootstrap a cluster. Each new attempt reads Serf's members again.
"""
_PING_S = 1.0
"""The timeout for one ping. It is five gossip ticks, in which some other node gets the ping."""
_GOSSIP_S = 8.0
"""How long to wait for gossip to work.

This allows several pings. If all of them fail, a firewall is blocking them, and waiting will not help.
"""
_JOURNAL_S = 0.5
"""How long to wait for Serf's final messages to reach the journal."""


class BootstrapProgress(NamedTuple):
    """The progress of bootstrapping the cluster.

    `found` is the voter list, or None until `expected` voters have joined. `voters` lists the nodes that have
    the voter tag.
    """

    found: VoterListStatus | None
    voters: list[str]
    expected: int


class NodeReadiness:
    """Waits for a node to become ready.

    `on_wait` is called with a description of what the node is waiting for. With `is_sole_voter`, the node
    bootstraps a cluster on its own.
    """

    def __init__(
        self,
        settings: Settings,
        node: NodeSetup,
        deadline: Deadline,
        on_wait: Callable[[str], None],
        *,
        is_sole_voter: bool,
    ) -> None:
        self._settings = settings
        self._node = node
        self._deadline = deadline
        self._on_wait = on_wait
        self._is_sole_voter = is_sole_voter

    def connect(self) -> SerfClient:
        """Wait for Serf to start. Raises Serf's own error as soon as its unit has failed."""
        self._on_wait("Serf to start")
        while True:
            try:
                return connect_to_serf(self._settings)
            except SerfUnreachable as error:
                if serf_failure() is not None or not self._deadline.left_s():
                    sleep(_JOURNAL_S)
                    raise serf_failure() or error from None
                sleep(GOSSIP_TICK_S)

    def join(self, serf: SerfClient, seeds: Sequence[str]) -> None:
        """Join the cluster over TCP, and wait until gossip works over UDP."""
        try:
            self._retry(
                "Serf to join",
                lambda: serf.join(seeds),
                SerfRequestError,
                deadline=self._deadline.within(_GOSSIP_S),
            )
        except SerfRequestError as error:
            raise join_error(parse(seeds[0]), error) from None
        self._retry("gossip", lambda: self._ping(serf), SerfError, deadline=self._deadline.within(_GOSSIP_S))

    def _ping(self, serf: SerfClient) -> None:
        records = serf.query("_serf_ping", request_ack=True, timeout_s=_PING_S)
        if not any(
            isinstance(record, Ack) and record.node not in ("", self._node.name) for record in records
        ):
            port = self._node.address.port
            raise SerfUnreachable(
                f"{self._node.name} has joined over TCP, but no node answers over UDP",
                hint=f"open UDP port {port} between all nodes, and run this command again. If the other "
                f"nodes cannot reach {self._node.address.host}, use a different --address",
            )

    def await_voter(self, serf: SerfClient) -> None:
        def check() -> None:
            for finding in check_voter(self._settings, serf, self._node.name, has_ledger=True):
                if finding.level == FAIL:
                    raise Unfit(finding.text, hint=finding.advice)

        self._retry("this node's voter", check, Unfit, deadline=self._deadline)

    def await_bootstrap(self) -> BootstrapProgress:
        """Bootstrap the cluster once its voters have joined, or add this node's voter to an existing one."""

        def attempt() -> BootstrapProgress:
            with open_session(self._settings, options=SessionOptions(suppresses_hook_checks=True)) as session:
                return self._bootstrap_or_join(session, self._deadline.within(_ATTEMPT_S))

        errors = (NoQuorum, OutcomeUnknown, FoundingRefused)
        return self._retry("the other voters", attempt, *errors, deadline=self._deadline)

    def _bootstrap_or_join(self, session: Session, deadline: Deadline) -> BootstrapProgress:
        members = session.members()
        tagged = sorted(node.name for node in bootstrap.future_voters(members))
        expected = bootstrap.expected_voters(members)
        try:
            session.voter_list(deadline=deadline)
        except NotFounded:
            if self._is_sole_voter:
                bootstrap.bootstrap_cluster(session, expect=1, rule=bootstrap.rule_for(1), deadline=deadline)
            elif expected and len(tagged) >= expected:
                bootstrap_or_join(session, deadline=deadline)
            else:
                return BootstrapProgress(None, tagged, expected)
        voter_status = voters.read_voter_status(session, deadline=deadline, awaited=[session.node])
        is_listed = any(
            row.node == session.node and row.enrolled and row.answers for row in voter_status.voters
        )
        if self._node.votes and not is_listed and voter_status.population < MOST_VOTERS:
            if not any(
                row.node == session.node and (row.answers or row.set_back) for row in voter_status.voters
            ):
                # Nodes that are set up at once keep each other's hooks busy.
                raise NoQuorum("this node's voter has not answered in time", hint="run this command again")
            change = voters.change_to_add(session, [session.node], voter_status)
            voters.carry_out(session, change, voter_status, deadline=self._deadline)
            voter_status = voters.read_voter_status(session, deadline=self._deadline.within(_ATTEMPT_S))
        elif voter_status.quorum_margin < 0:
            raise NoQuorum(
                "too few voters answer for a quorum",
                hint="run `polity voters` to see which voters do not answer",
            )
        return BootstrapProgress(voter_status, tagged, expected)

    def warnings(self, serf: SerfClient) -> list[str]:
        """Return warnings about direct connections between agents. The node also works without them."""
        self._on_wait("the direct connections")
        with suppress(PolityError):
            findings = check_direct(self._settings, serf, self._node.name)
            return [f"{finding.text}: {finding.advice}" for finding in findings if finding.level != OK]
        return []

    def _retry[T](
        self, what: str, step: Callable[[], T], *errors: type[PolityError], deadline: Deadline
    ) -> T:
        self._on_wait(what)
        while True:
            try:
                return step()
            except errors as error:
                if deadline.left_s() <= GOSSIP_TICK_S:
                    raise
                self._on_wait(f"{what}: {error}")
                sleep(GOSSIP_TICK_S)
