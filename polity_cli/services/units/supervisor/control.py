"""Implements the two Unix sockets through which local commands talk to a supervisor.

On `control`, root sends a request (a `ControlCommand`). The reply is `ok` or an error message. Signals are
not used, because they cannot be answered.

On `record`, any user can read the latest `Record`, even while a request is pending. The supervisor reads no
input from that socket, and reveals no more than `systemctl status` does.
"""

import os
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum

from polity_cli.core.consensus import endings
from polity_cli.errors import Unfit
from polity_cli.services.units import pending_change
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.supervisor import definition_change, replacement
from polity_cli.services.units.supervisor.inheritance import HandoverState
from polity_cli.services.units.supervisor.orders import OrderInbox, Replace, StepDown, Unmanage
from polity_cli.services.units.supervisor.record import Mode, Record
from polity_cli.services.units.supervisor.replacement import Package
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.log import logger
from polity_cli.system.threads import start_thread
from polity_cli.system.unit_files import read

_CONTROL_SOCKET = "control"
_RECORD_SOCKET = "record"
_OK = "ok"
_LONGEST_MESSAGE = 4096
_LONGEST_RECORD = 1 << 18
_ANSWER_S = 2.0
"""The timeout for a reply. A dedicated thread sends it, so only a frozen or starved process is slower."""
_RETRY_S = 0.1
"""The delay between connection attempts. Nothing listens while a supervisor is being replaced."""


class ControlCommand(StrEnum):
    RELOAD = "reload"
    LET_GO = "let go"
    STEP_DOWN = "step down"


class Control:
    """The supervisor's end of the sockets.

    `command` is its running definition. The simulation replaces this class.
    """

    def __init__(
        self,
        service: ManagedService,
        command: SupervisorCommand,
        notify_socket: str,
        inherited: Package | None,
    ) -> None:
        self.orders = OrderInbox()
        self._service = service
        self._supervisor_command = command
        self._notify_socket = notify_socket
        self._inherited = inherited
        self._caller: int | None = None
        self._record: Record | None = None
        self._has_record = threading.Event()

    def start(self, on_reload_error: Callable[[str], object]) -> None:
        """Start accepting requests. Reads of the record block until the first `publish`. Raises OSError."""
        start_thread("polity record", self._serve_record, _listen(self._service, _RECORD_SOCKET, 0o666))
        start_thread(
            "polity control", self._serve, _listen(self._service, _CONTROL_SOCKET, 0o600), on_reload_error
        )

    def publish(self, record: Record) -> None:
        """Serve this record from now on. This never blocks on a client or a disk."""
        has_block_changed = self._record is None or record.left != self._record.left
        if has_block_changed and record.mode is not Mode.ENDED:
            _update_block_file(self._service, record)
        self._record = record
        self._has_record.set()

    def execute(self, order: Replace, inheritance: HandoverState, report: int | None) -> None:
        """Replace this program. This returns only on failure, after reporting the error to the requester."""
        package = Package(inheritance, self._supervisor_command.values("ip"), self._caller, report)
        try:
            replacement.execute(order.command, package, self._notify_socket)
        except OSError as error:
            self.orders.finish(f"{order.command[0]} cannot be started: {error.strerror}")

    def stop_cause(self) -> str:
        """Return why the service or supervisor was stopped. This queries systemd, so it may be slow."""
        if noted := read(_cause_file(self._service)):
            note_stop_cause(self._service, "")  # use it once, in case the command was killed
            return noted
        return endings.SHUTDOWN if systemd.is_shutting_down() else endings.BY_OPERATOR

    def announce(self) -> None:
        """Notify the command that requested the reload that the new program is running."""
        assert self._inherited is not None
        if self._inherited.report is not None:
            os.close(self._inherited.report)
        if self._inherited.caller is not None:
            with suppress(OSError), socket.socket(fileno=self._inherited.caller) as caller:
                caller.send(_OK.encode())

    def own_change(self) -> PendingChange | None:
        """Return the pending change that led to this supervisor's definition, if there is one."""
        change = pending_change.read(self._service)
        if change is None or change.failure or not change.leads_to(self._supervisor_command):
            return None
        return change

    def is_add_waiting(self) -> bool:
        """Return whether the `polity service add` of the pending change is still running."""
        return pending_change.is_add_waiting(self._service)

    def keep_change(self) -> None:
        """Make the pending change final, unless a later one has taken its place."""
        if self.own_change() is not None:
            pending_change.delete(self._service)

    def roll_back(self, failure: str) -> None:
        """Run the rollback, and wait for it. If it succeeds, it replaces this program."""
        program = SupervisorCommand.of(self._service.command()).program or self._supervisor_command.program
        command = [
            *program,
            "service",
            "roll-back",
            "--",
            self._service.supervisor,
            failure.replace("\0", ""),
        ]
        try:
            subprocess.run(command, stdin=subprocess.DEVNULL)
        except OSError as error:
            logger.error("cannot start the rollback: %s", error)

    def _serve_record(self, listener: socket.socket) -> None:
        self._has_record.wait()
        while True:
            caller, _ = listener.accept()
            assert self._record is not None
            with caller, suppress(OSError):
                caller.send(self._record.encode(), socket.MSG_DONTWAIT)

    def _serve(self, listener: socket.socket, on_reload_error: Callable[[str], object]) -> None:
        while True:
            caller, _ = listener.accept()
            with caller, suppress(OSError):
                self._caller = caller.fileno()
                match caller.recv(_LONGEST_MESSAGE).decode(errors="replace"):
                    case ControlCommand.RELOAD:
                        error = self._reload()
                        on_reload_error(error)
                    case ControlCommand.LET_GO:
                        error = self.orders.submit(Unmanage())
                    case ControlCommand.STEP_DOWN:
                        error = self.orders.submit(StepDown())
                    case _:
                        error = "the supervisor does not support this request"
                caller.send((error or _OK).encode(errors="replace"))

    def _reload(self) -> str:
        """Have the supervisor execute the command in its unit's file. Returns only with an error."""
        command = self._service.command()
        supervisor_command = SupervisorCommand.of(command)
        if not supervisor_command.program:
            return f"{self._service.supervisor_file} has no command"
        if cause := definition_change.identity_change(self._supervisor_command, supervisor_command):
            return f"{cause}, which needs a new supervisor"
        try:
            start_s = replacement.measure_test_start(command)
        except Unfit as error:
            return str(error)
        order = Replace(
            tuple(command),
            start_s,
            lease_s=int(supervisor_command.value("lease") or 0),
            seats=int(supervisor_command.value("max") or 1),
            fence=supervisor_command.value("fence"),
            restart_cause=self._restart_cause(supervisor_command),
        )
        return self.orders.submit(order)

    def _restart_cause(self, command: SupervisorCommand) -> str:
        change = pending_change.read(self._service)
        is_rolling_back = self._record is not None and self._record.is_rolling_back
        if (
            is_rolling_back
            and change is not None
            and change.failure
            and command == change.previous_supervisor_command
        ):
            # Without a restart, the rollback has already stopped the units that leave the group.
            return "a failed change is being rolled back" if change.restarts else ""
        return definition_change.restart_cause(self._supervisor_command, command)


def note_stop_cause(service: ManagedService, cause: str) -> None:
    """Tell the supervisor why it is about to be stopped, for the role's log."""
    with suppress(OSError):  # the supervisor is not running
        files.replace(_cause_file(service), cause.encode(), 0o644)


def _cause_file(service: ManagedService) -> str:
    return f"{service.runtime_folder}/stop-cause"


def _update_block_file(service: ManagedService, record: Record) -> None:
    """Save the record of a blocked stop so that it survives this process, or delete it once unblocked."""
    with suppress(OSError):
        if record.left:
            files.replace(_block_file(service), record.encode(), 0o644)
        else:
            os.unlink(_block_file(service))


def last_block(service: ManagedService) -> Record | None:
    """Return the record of a supervisor that was blocked when it ended."""
    text = read(_block_file(service))
    return Record.decode(text.encode()) if text else None


def _block_file(service: ManagedService) -> str:
    """Return a path outside the runtime directory, which systemd deletes when the supervisor exits.

    Unit names cannot contain a comma, so the path cannot collide with another service's directory.
    """
    return f"{service.runtime_folder},blocked"


def ask(service: ManagedService) -> Record:
    """Return the supervisor's record. Raises OSError, or ValueError if it ends before it answers."""
    with _connection(service, _RECORD_SOCKET, _ANSWER_S) as connection:
        return Record.decode(connection.recv(_LONGEST_RECORD))


def order(service: ManagedService, verb: ControlCommand, deadline: Deadline) -> str:
    """Send a request, and return its error or "". After a TimeoutError the request remains pending."""
    while left_s := deadline.left_s():
        try:
            with _connection(service, _CONTROL_SOCKET, left_s) as connection:
                connection.send(verb.encode())
                answer = connection.recv(_LONGEST_MESSAGE).decode(errors="replace")
        except ConnectionError, BlockingIOError:
            sleep(_RETRY_S)
        except FileNotFoundError:
            return "the supervisor has exited"
        else:
            return "" if answer == _OK else answer or "the supervisor has exited"
    raise TimeoutError


def _listen(service: ManagedService, name: str, mode: int) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with _socket_path(service, name) as path:
        listener.bind(f"{path}.new")
        os.chmod(f"{path}.new", mode)
        listener.listen()
        os.replace(f"{path}.new", path)
    return listener


@contextmanager
def _connection(service: ManagedService, name: str, limit_s: float) -> Iterator[socket.socket]:
    with _socket_path(service, name) as path, socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
        sock.settimeout(limit_s)
        sock.connect(path)
        yield sock


@contextmanager
def _socket_path(service: ManagedService, name: str) -> Iterator[str]:
    """Yield a short path, because the name of a unit may not fit into the address of a socket."""
    folder = os.open(service.runtime_folder, os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{name}"
    finally:
        os.close(folder)
