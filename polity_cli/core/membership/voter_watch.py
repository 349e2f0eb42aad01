"""Finds the replaceable voters that are unable to vote (`voter_health.py`), and logs them.

Each voter checks the others over direct connections, which needs neither a Serf query nor a write. A blocked
port looks like a dead agent, so a node that stays silent is also asked through Serf, but rarely.
"""

from collections.abc import Callable
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.first_list import awaits_trim
from polity_cli.core.client.lost_majority import replaceable_in
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.membership.policy import UNABLE_GRACE_S
from polity_cli.core.membership.voter_health import CHECK_EVERY_S, NO_FINDINGS, ObservedHealth
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.operations.reports import alive_nodes, read_reports
from polity_cli.core.operations.voter_list import identify
from polity_cli.core.operations.voter_probes import answering_directly, using_only_serf
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline, backoff_s, monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_FIRST_QUERY_S = UNABLE_GRACE_S / 4
"""An agent that restarts causes no query, but one behind a firewall gets two before it could be replaced."""
_SLOWEST_QUERY_S = 600.0
"""A port can stay blocked for years, and each query starts that node's unfiltered Serf handlers."""
_MAX_WATCHED = 8
"""Each watched voter costs a connection, and `polity found` can make dozens of nodes voters."""


class _SilentNode(NamedTuple):
    """A node that does not answer directly, and what has come of asking it through Serf."""

    next_query: Deadline
    failed_queries: int = 0
    answers_queries: bool = False


class VoterWatch:
    """Keeps `health` up to date, which any thread may read. `on_overdue` is called when a swap may be due."""

    def __init__(self, client: Client, on_overdue: Callable[[], None]) -> None:
        self.health = NO_FINDINGS
        self._client = client
        self._on_overdue = on_overdue
        self._silent: dict[str, _SilentNode] = {}
        self._checked_at_s = monotonic()

    def run(self, stop: Stop) -> None:
        """Check the voters until `stop` is set. Use a thread, because a frozen voter delays each check."""
        while not stop.wait(CHECK_EVERY_S):
            try:
                with self._client.session(stop) as session:
                    self._check(session)
            except PolityError as error:  # the voter logs the failures of Serf and the ledger
                logger.debug("cannot check the other voters: %s", error)
                self.health = self.health._replace(unable={})

    def _check(self, session: Session) -> None:
        record = known_record(session)
        voters = set() if record is None else {entry.node for entry in record.voters}
        is_involved = session.node in voters or bool(self.health.probation)
        limits = self._client.settings.reconcile
        # Before the trim, which drops silent voters first, this would connect every node to every other.
        if not (is_involved and session.has_agent and limits.tend_every_s) or awaits_trim(record, limits):
            self.health = NO_FINDINGS
            self._silent = {}
            return

        members = session.members()
        memory = ReplaceableVoters(self._client.settings.state_dir, session.namespace, session.node)
        others = set(alive_nodes(session)) - {session.node}
        replaceable = others.intersection(voters, replaceable_in(members, memory.read()))
        watched = watched_by(session.node, replaceable) | others.intersection(self.health.probation)
        faults = self._find_faults(session, watched)

        before = self.health
        self.health = before.after_check(
            {node: node not in faults for node in watched},
            voters=voters,
            members={node.name for node in members},
            elapsed_s=monotonic() - self._checked_at_s,
        )
        self._checked_at_s = monotonic()
        _log_changes(before, self.health, faults, working=watched - faults.keys())
        if self.health.overdue - before.overdue:
            self._on_overdue()

    def _find_faults(self, session: Session, nodes: set[str]) -> dict[str, str]:
        """Return those of the nodes that cannot vote now, each with the reason."""
        answering = answering_directly(session, nodes)
        silent = nodes - answering
        if silent:
            silent -= using_only_serf(session)
        self._silent = {node: self._query_if_due(session, node) for node in silent}
        faults = {
            node: "Serf shows it as alive, but its polity agent does not answer"
            for node in silent
            if not self._silent[node].answers_queries
        }
        # Only a fresh report reveals a hung disk, but it costs the node a write.
        reports = read_reports(session, answering, roles=(), fresh_s=None)
        reports |= read_reports(session, silent, roles=())
        return faults | {node: report.disk_fault for node, report in reports.items() if report.disk_fault}

    def _query_if_due(self, session: Session, node: str) -> _SilentNode:
        state = self._silent.get(node) or _SilentNode(Deadline(_FIRST_QUERY_S))
        if state.next_query.left_s():
            return state
        if identify(session, node, Deadline(DEFAULT_TIMEOUT_S)) is not None:
            return _SilentNode(Deadline(_SLOWEST_QUERY_S), answers_queries=True)
        failures = state.failed_queries + 1
        return _SilentNode(Deadline(backoff_s(failures, _FIRST_QUERY_S, _SLOWEST_QUERY_S)), failures)


def watched_by(node: str, others: set[str]) -> set[str]:
    """Return the voters that follow `node` in a ring of names, so that each has equally many observers."""
    return set(sorted(others, key=lambda other: (other < node, other))[:_MAX_WATCHED])


def _log_changes(
    before: ObservedHealth, after: ObservedHealth, faults: dict[str, str], working: set[str]
) -> None:
    for node in sorted(after.overdue - before.overdue):
        logger.warning(
            "%s has been unable to vote for %.0f s: %s. Run `polity doctor` on %s",
            node,
            after.unable[node],
            faults[node],
            node,
        )
    for node in sorted(before.overdue & working):
        logger.info("%s can vote again", node)
    for node in sorted(after.probation.keys() - before.probation.keys()):
        logger.warning(
            "%s is no longer a voter, and was unable to vote. Run `polity doctor` on %s", node, node
        )
