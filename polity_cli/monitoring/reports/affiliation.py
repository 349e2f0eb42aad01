"""Answers the question of which cluster this node belongs to (`core/wire/affiliation.py`)."""

from collections.abc import Callable
from contextlib import closing, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.local import entered_record, open_ledger
from polity_cli.core.consensus import work_locks
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.quorum_probe import hears_quorum
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.core.wire.report import MOST_WORK
from polity_cli.errors import PolityError
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.run.running_work import RunningWork
from polity_cli.system.clock import Deadline

_REUSE_S = 0.5
"""How long the result of a probe is reused. All nodes ask at once when cron starts a job."""


class AffiliationReporter:
    """Collects this node's `Affiliation` on request. It sends nothing at other times."""

    def __init__(
        self, client: Client, node: str, report_store: ReportStore, is_replaceable: Callable[[], bool]
    ) -> None:
        self._client = client
        self._node = node
        self._report_store = report_store
        self._is_replaceable = is_replaceable
        self._last_probe: tuple[VoterList | None, bool, Deadline] = None, False, Deadline(_REUSE_S)
        self._running_work = RunningWork(client.settings, node)
        with suppress(OSError):
            self._running_work.exists()  # finds what a reboot has left, before the agent locks those files

    @property
    def topics(self) -> dict[str, Topic]:
        return {AFFILIATION: Topic(self._answer, reads_disk=True, is_shared=True)}

    def current(self) -> Affiliation:
        """Return the node's state, which can take seconds. Thread-safe. Raises PolityError and OSError."""
        settings = self._client.settings
        with closing(open_ledger(settings.state_dir, settings.namespace, self._node)) as ledger:
            voter_list = entered_record(ledger)
            has_stored_pin = _has_pin(ledger, self._node)
        # The probe comes first, so that work which started under the last quorum is seen below.
        has_quorum = voter_list is not None and self._has_quorum(voter_list)
        services = self._report_store.connected_services()
        held_roles = self._running_work.roles()
        return Affiliation(
            polity=voter_list.polity if voter_list else NO_POLITY,
            epoch=voter_list.epoch if voter_list else 0,
            is_replaceable=self._is_replaceable(),
            has_quorum=has_quorum,
            has_work=any(work.may_be_active for work in services) or bool(held_roles),
            has_pin=has_stored_pin or any(work.is_pinned for work in services),
            held_roles=tuple(sorted(held_roles)),
        )

    def _answer(self, request: Body) -> Body:
        try:
            return self.current().data()
        except PolityError:  # the voter logs a faulty ledger
            return {}

    def _has_quorum(self, voter_list: VoterList) -> bool:
        probed, has_quorum, validity = self._last_probe
        if probed != voter_list or not validity.left_s():
            has_quorum = hears_quorum(self._client, self._node, voter_list)
            self._last_probe = voter_list, has_quorum, Deadline(_REUSE_S)
        return has_quorum


def _has_pin(ledger: Ledger, node: str) -> bool:
    """Return whether the ledger shows a pin on `node`, including one that may not have been chosen."""
    return any(
        tenure.is_pinned and tenure.holder == node and tenure.term >= register.confirmed.term
        for name, register in ledger.registers(after=work_locks.PREFIX, limit=MOST_WORK)
        if work_locks.is_lock(name)
        for tenure in (register.tenure, register.confirmed)
    )
