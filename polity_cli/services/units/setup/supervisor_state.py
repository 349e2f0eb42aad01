"""Reads the state of a local supervisor, for use by commands."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings, load
from polity_cli.core.operations.seats import seat_names
from polity_cli.core.wire.report import Phase, WorkReport
from polity_cli.errors import PolityError, Unfit
from polity_cli.monitoring.view.progress import ProgressState, ServiceProgress, progress_of_report
from polity_cli.roles.run import pins
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.supervisor import control
from polity_cli.services.units.supervisor.record import Mode, Record
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline, monotonic, sleep
from polity_cli.system.disks import HUNG_S
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import State, SubState, is_down
from polity_cli.system.unit_files import read
from polity_cli.system.waits import waiting_for

_PROPERTIES = ("ActiveState", "SubState", "MainPID", "ExecMainStatus")
_START_S = 60.0
"""How long to wait for a supervisor to respond. This is enough for Python to start even under emulation."""
_POLL_S = 0.1
"""How often to retry while a supervisor cannot respond. Each poll starts a `systemctl` process."""


class SupervisorState(NamedTuple):
    """The state of a local supervisor.

    `supervisor_command` is the command in effect, which differs from the unit file after a failed reload.
    """

    is_active: bool
    record: Record
    supervisor_command: SupervisorCommand

    @property
    def holds(self) -> bool:
        """Whether this node holds both the role and the work lock, and so runs the service."""
        return self.record.mode in (Mode.RUNNING, Mode.PINNED)

    @property
    def may_have_active_resources(self) -> bool:
        return self.holds or self.record.mode in (Mode.ADOPTING, Mode.STOPPING, Mode.BLOCKED, Mode.LET_GO)

    @property
    def has_let_go(self) -> bool:
        """Whether the supervisor has left its resources running unmanaged, as for `remove --keep-running`."""
        return self.record.mode is Mode.LET_GO

    @property
    def seat(self) -> int:
        """The number of the seat that it holds, or else 1."""
        return self.record.seat if self.holds else 1

    @property
    def left(self) -> str:
        """What the supervisor cannot stop, or could not stop before it exited. Empty if there is nothing."""
        return self.record.left

    def progress(self) -> ServiceProgress:
        """Return the state of the service on this node, by the rules of the cluster view."""
        if not self.holds:
            return ServiceProgress(ProgressState.STOPPED)
        if not self.record.up_since_s:
            work = WorkReport(phase=Phase.STARTING, is_down=self.record.is_down)
        else:
            work = WorkReport(phase=Phase.UP, phase_s=monotonic() - self.record.up_since_s)
        return progress_of_report("this node", work)

    def check_unblocked(self) -> None:
        if self.is_active and self.left:
            raise blocked_error(self.left)

    def check_unpinned(self) -> None:
        """Raise Pinned if the service is pinned to this node.

        Without a quorum, use the supervisor's record.
        """
        role = self.supervisor_command.value("role")
        if role is None:
            return
        try:
            pin = _pin_to_this_node(role, self.supervisor_command)
        except PolityError:
            pin = pins.Pin("this node") if self.record.mode is Mode.PINNED else None
        if pin is not None:
            raise pins.refusal(role, pin)


@waiting_for("the service's supervisor to respond")
def state_of(service: ManagedService, limit_s: float = _START_S) -> SupervisorState:
    """Return a supervisor's state, waiting if it cannot respond yet. Raises Unfit."""
    deadline = Deadline(limit_s)
    while (state := look_at(service)) is None:
        if not deadline.left_s():
            raise Unfit(
                f"{service.supervisor} is not responding",
                hint=f"see `systemctl status {shell_word(service.supervisor)}`, and run this command again",
            )
        sleep(_POLL_S)
    return state


def look_at(service: ManagedService) -> SupervisorState | None:
    """Return a supervisor's state, or None while it starts, reloads, hangs or exits. Raises Unfit."""
    (unit,) = systemd.show([service.supervisor], _PROPERTIES)
    command = _command_of(service, unit)
    if is_down(unit) or unit["SubState"].startswith(SubState.AUTO_RESTART):
        return SupervisorState(False, _record_after_exit(service, unit), command)
    if unit["MainPID"] == "0":
        return None
    try:
        return SupervisorState(True, control.ask(service), command)
    except OSError, ValueError:
        return None


def _record_after_exit(service: ManagedService, unit: State) -> Record:
    if unit["ExecMainStatus"] != "0":
        last = control.last_block(service)
        if last is not None and last.left:
            return last
    return Record(Mode.ENDED)


def running_supervisor_commands(
    services: Sequence[ManagedService],
) -> dict[ManagedService, SupervisorCommand]:
    """Return the command that each supervisor is running, without waiting for any. Raises Unfit."""
    units = systemd.show([service.supervisor for service in services], ["MainPID"])
    return {service: _command_of(service, unit) for service, unit in zip(services, units, strict=True)}


def _command_of(service: ManagedService, unit: State) -> SupervisorCommand:
    """Return the command of the running supervisor, or else the one in its unit file.

    The program always comes from the file, because the process's arguments begin with the Python interpreter.
    """
    written = SupervisorCommand.of(service.command())
    running = SupervisorCommand.of(read(f"/proc/{unit['MainPID']}/cmdline").split("\0")[:-1])
    return running._replace(program=written.program) if running.program else written


def _pin_to_this_node(role: str, command: SupervisorCommand) -> pins.Pin | None:
    """Return the pin of any of the role's seats that is pinned to this node. Raises PolityError."""
    with session_for(command) as session:
        deadline = Deadline(QUERY_TIMEOUT_S)
        for seat in seat_names(session, role, int(command.value("max") or 1), deadline):
            pin = pins.pin_of(session, seat, deadline)
            if pin is not None and pin.node == session.node:
                return pin
    return None


@contextmanager
def session_for(command: SupervisorCommand) -> Iterator[Session]:
    """Open a session with the connection settings in a supervisor's command. Raises PolityError."""
    with closing(Client(_settings_of(command))) as client:
        client.avoid_hung_disk(HUNG_S)
        with client.session(limit_s=QUERY_TIMEOUT_S) as session:
            yield session


def _settings_of(command: SupervisorCommand) -> Settings:
    return load(
        rpc_addr=command.value("rpc-addr"),
        rpc_auth_file=command.value("rpc-auth-file"),
        state_dir=command.value("state-dir"),
        namespace=command.value("namespace"),
        config=command.value("config"),
    )


def blocked_error(left: str) -> Unfit:
    return Unfit(
        "the service's definition was not changed, because the service may still be running on this node: "
        f"{left}",
        hint="stop it manually, and run this command again. See also `polity service unblock --help`",
    )
