"""Finds what must restart when a running node gets an RPC token, and drains the node meanwhile.

Serf has no period in which it accepts clients both with and without a token, and a running client does not
read its settings again.
"""

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial

from polity_cli.core.client.client import open_session
from polity_cli.core.client.session import Session
from polity_cli.core.config.installed import is_for_cluster
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.drain_marks import drained_in, mark_of
from polity_cli.core.operations.active_roles import read_active
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.doctor.stop_order import service_of
from polity_cli.errors import NotFounded
from polity_cli.serf.listener import account_name
from polity_cli.serf.process import clients_of, user_of
from polity_cli.services.jobs.definition import options_in
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.services.maintenance.rollback import remove_mark
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.setup.machine import AGENT_UNIT, LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop

_REASON = "polity protect"
"""The reason of the drain, by which a repeated command tells its own drain from the operator's."""


def units_to_restart(machine: LocalMachine, node: NodeSetup) -> list[str]:
    """Return the units of Serf, the agent and this cluster's running supervisors. Raises Unfit."""
    if machine.serf_unit is None or (machine.serf and not machine.serf_unit.pid):
        return []  # the operator restarts Serf, and nothing else can use the token before that
    supervisors = [
        service.supervisor
        for service in ManagedService.all()
        if is_for_cluster(options_in(SupervisorCommand.of(service.command()).options), machine.settings)
    ]
    states = zip(supervisors, systemd.show(supervisors, ["ActiveState"]), strict=True)
    agent = [AGENT_UNIT] if node.has_agent and machine.agent_unit else []
    return [SERF_UNIT, *agent, *(name for name, state in states if not systemd.is_down(state))]


def other_clients(rpc_addr: str, units: Collection[str]) -> Iterator[str]:
    """Describe the processes outside `units` that use Serf. Their arguments may contain secrets."""
    for process in clients_of(rpc_addr):
        unit = service_of(process)
        if unit in units or int(process.name) == os.getpid():
            continue
        with suppress(OSError):  # it has exited
            uid = user_of(process)
            name = (process / "comm").read_text(errors="replace").strip()
            where = f", in {unit}" if unit else ""
            yield f"{name} (process {process.name}, user {account_name(uid) or uid}{where})"


class TemporaryDrain:
    """Drains this node, and later undrains it unless the operator has drained it.

    `report` is called with each reason for waiting.
    """

    def __init__(self, stop: Stop, report: Callable[[str], object]) -> None:
        self.was_undrained = False
        self._stop = stop
        self._report = report

    def begin(self, settings: Settings, deadline: Deadline) -> Drain:
        """Return the completed drain. Raises PolityError."""
        with open_session(settings) as session:
            is_drained = session.node in drained_in(read_active(session, operation_deadline()))
        drain = Drain(None, "" if is_drained else _REASON, force=False)  # "" keeps the earlier reason
        drain.run(RetryLoop(partial(open_session, settings), deadline, self._stop, self._report))
        return drain

    def end(self, settings: Settings, deadline: Deadline) -> None:
        """Undo the drain of this command, or of an earlier one that was interrupted. Raises PolityError."""
        retry_loop = RetryLoop(
            partial(open_session, settings), deadline, self._stop, self._report, retry=True
        )
        with suppress(NotFounded):
            retry_loop.until(self._undrain)

    def _undrain(self, session: Session) -> None:
        mark = drained_in(read_active(session, operation_deadline())).get(session.node)
        if mark is None:
            return
        log = session.tenures(mark_of(session.node), current=mark, limit=1, deadline=operation_deadline())
        if log and log[0].reason == _REASON:
            self.was_undrained = remove_mark(session, session.node, _REASON, mark.term)
