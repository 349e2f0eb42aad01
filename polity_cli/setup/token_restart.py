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
from polity_cli.core.membership.voters import VoterStatus, read_voter_status
from polity_cli.core.operations.active_roles import read_active
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.doctor.stop_order import service_of
from polity_cli.errors import NoQuorum, NotFounded
from polity_cli.jobs.definitions.definition import options_in
from polity_cli.serf.listener import account_name
from polity_cli.serf.process import clients_of, user_of
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.node_checks import why_unavailable
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.services.maintenance.rollback import remove_mark
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.setup.machine import AGENT_UNIT, LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.system import processes, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop

_REASON = "polity protect"
"""The reason of the drain, by which a repeated command tells its own drain from the operator's."""


def has_stale_supervisor(machine: LocalMachine) -> bool:
    """Return whether a supervisor is older than the token, as after an interruption and a restart of Serf."""
    pids = (int(state["MainPID"] or 0) for state in systemd.show(_supervisors(machine), ["MainPID"]))
    return any(pid and processes.predates(pid, machine.environment_file) for pid in pids)


def _supervisors(machine: LocalMachine) -> list[str]:
    return [
        service.supervisor
        for service in ManagedService.all()
        if is_for_cluster(options_in(SupervisorCommand.of(service.command()).options), machine.settings)
    ]


def units_to_restart(machine: LocalMachine, node: NodeSetup) -> list[str]:
    """Return the units of Serf, the agent and this cluster's running supervisors. Raises Unfit."""
    if machine.serf_unit is None or (machine.serf and not machine.serf_unit.pid):
        return []  # the operator restarts Serf, and nothing else can use the token before that
    supervisors = _supervisors(machine)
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


def quorum_shortage(settings: Settings, *, waits_for_drained: bool) -> list[str] | None:
    """Return None if a restart of this node leaves the quorum as it is. Raises PolityError.

    Otherwise return why other voters are unavailable, or no causes if the quorum always needs this node. A
    drained voter may stop at any moment, so it is unavailable unless the caller `waits_for_drained` voters.
    """
    with suppress(NotFounded), open_session(settings) as session:
        # Another `polity protect` may begin or end its drain while the voters are polled.
        drained = _drained_nodes(session)
        status = read_voter_status(session, deadline=operation_deadline())
        drained |= _drained_nodes(session)

        def is_quorum(voters: list[VoterStatus]) -> bool:
            return status.voter_list.is_quorum({bytes.fromhex(voter.voter) for voter in voters})

        others = [voter for voter in status.voters if voter.enrolled and voter.node != session.node]
        available = [
            voter for voter in others if (waits_for_drained if voter.node in drained else voter.counts)
        ]
        if status.quorum_margin < 0 or is_quorum(available):
            return None
        if not is_quorum(others):
            return []
        return [why_unavailable(voter, drained) for voter in others if voter not in available]
    return None


def _drained_nodes(session: Session) -> set[str]:
    with suppress(NoQuorum):
        return set(drained_in(read_active(session, operation_deadline())))
    return set()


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
