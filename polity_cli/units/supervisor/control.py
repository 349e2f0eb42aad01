"""The socket by which root gives orders to a supervisor on the same machine.

An order is one word. The answer is `ok`, or else says what has failed. Supervisors of earlier versions have
no such socket, whereas a signal would end them and their work.
"""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum
from time import sleep

from polity_cli.errors import Unfit
from polity_cli.run import reasons
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.threads import start_thread
from polity_cli.system.unit_files import read
from polity_cli.units.supervisor import line_change, replacement
from polity_cli.units.supervisor.inheritance import Inheritance
from polity_cli.units.supervisor.orders import LetGo, Orders, Replace
from polity_cli.units.supervisor.record import Record
from polity_cli.units.supervisor.replacement import Package
from polity_cli.units.tie import Line, Tie

_NAME = "control"
_OK = "ok"
_LONGEST_MESSAGE = 4096
_RETRY_S = 0.1
"""Nothing listens while a supervisor is being replaced."""


class Verb(StrEnum):
    RELOAD = "reload"
    LET_GO = "let go"


class Control:
    """The supervisor's end. `line` is the one that it runs. The simulation replaces this class."""

    def __init__(self, tie: Tie, line: Line, notify_socket: str, inherited: Package | None) -> None:
        self.orders = Orders()
        self._tie = tie
        self._line = line
        self._notify_socket = notify_socket
        self._inherited = inherited
        self._caller: int | None = None
        self._record: Record | None = None

    def start(self, on_reload_error: Callable[[str], object]) -> None:
        """Take orders from now on. Raises OSError."""
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with _socket_path(self._tie) as path:
            listener.bind(f"{path}.new")
            os.chmod(f"{path}.new", 0o600)
            listener.listen()
            os.replace(f"{path}.new", path)
        start_thread("polity control", self._serve, listener, on_reload_error)

    def publish(self, record: Record) -> None:
        """Answer commands with this record from now on. Never blocks."""
        self._record = record

    def execute(self, order: Replace, inheritance: Inheritance, report: int | None) -> None:
        """Replace this program. Returns only after a failure, which ends the order."""
        package = Package(inheritance, self._line.values("ip"), self._caller, report)
        try:
            replacement.execute(order.command, package, self._notify_socket)
        except OSError as error:
            self.orders.finish(f"{order.command[0]} cannot be started: {error.strerror}")

    def stop_cause(self) -> str:
        """Return who has stopped the members or the supervisor. This asks systemd, so it may take long."""
        if noted := read(_cause_file(self._tie)):
            return noted
        with suppress(Unfit):
            if systemd.show(["shutdown.target"], ["Job"])[0]["Job"]:
                return reasons.SHUTDOWN
        return reasons.BY_PERSON

    def announce(self) -> None:
        """Tell the command that has ordered the replacement that the new program is at work."""
        assert self._inherited is not None
        if self._inherited.report is not None:
            os.close(self._inherited.report)
        if self._inherited.caller is not None:
            with suppress(OSError), socket.socket(fileno=self._inherited.caller) as caller:
                caller.send(_OK.encode())

    def _serve(self, listener: socket.socket, on_reload_error: Callable[[str], object]) -> None:
        while True:
            caller, _ = listener.accept()
            with caller, suppress(OSError):
                self._caller = caller.fileno()
                match caller.recv(_LONGEST_MESSAGE).decode(errors="replace"):
                    case Verb.RELOAD:
                        error = self._reload()
                        on_reload_error(error)
                    case Verb.LET_GO:
                        error = self.orders.submit(LetGo())
                    case _:
                        error = "the supervisor does not know this order"
                caller.send((error or _OK).encode(errors="replace"))

    def _reload(self) -> str:
        """Have the supervisor execute the command in its unit's file. Returns only with an error."""
        command = self._tie.command()
        line = Line.of(command)
        if not line.program:
            return f"{self._tie.supervisor_file} has no command"
        if cause := line_change.new_identity(self._line, line):
            return f"{cause}, which needs a new supervisor"
        try:
            start_s = replacement.try_out(command)
        except Unfit as error:
            return str(error)
        order = Replace(
            tuple(command),
            start_s,
            lease_s=int(line.value("lease") or 0),
            seats=int(line.value("max") or 1),
            fence=line.value("fence"),
            restart_cause=line_change.restart_cause(self._line, line),
        )
        return self.orders.submit(order)


def note_stop_cause(tie: Tie, cause: str) -> None:
    """Tell the supervisor why it is about to be stopped, for the role's log."""
    with suppress(OSError):  # it does not run
        files.replace(_cause_file(tie), cause.encode(), 0o644)


def _cause_file(tie: Tie) -> str:
    return f"{tie.runtime_folder}/stop-cause"


def takes_orders(tie: Tie) -> bool:
    """Whether the supervisor has a socket. It opens that before it shows its first status."""
    return os.path.exists(f"{tie.runtime_folder}/{_NAME}")


def order(tie: Tie, verb: Verb, deadline: Deadline) -> str:
    """Return why the order has failed, or "". Raises TimeoutError, and the order then stands."""
    while left_s := deadline.left_s():
        try:
            with _socket_path(tie) as path, socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as line:
                line.settimeout(left_s)
                line.connect(path)
                line.send(verb.encode())
                answer = line.recv(_LONGEST_MESSAGE).decode(errors="replace")
        except ConnectionError:
            sleep(_RETRY_S)
        except FileNotFoundError:
            return "the supervisor has ended"
        else:
            return "" if answer == _OK else answer or "the supervisor has ended"
    raise TimeoutError


@contextmanager
def _socket_path(tie: Tie) -> Iterator[str]:
    """Yield a short path, because the name of a unit may not fit into the address of a socket."""
    folder = os.open(tie.runtime_folder, os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{_NAME}"
    finally:
        os.close(folder)
