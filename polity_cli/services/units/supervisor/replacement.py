"""Executes a supervisor's new command in the same process, and passes the `HandoverState` to it.

systemd sees the same main process, so the units keep running and its watchdog timer keeps counting. If the
new program fails or hangs, systemd stops the units within the lease. That is safe but causes an outage, so
the new command is tested first.

Later versions must be able to read `FORMAT` 1, and must ignore unknown keys.
"""

import os
import signal
import subprocess
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple, NoReturn

import msgpack

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.wire.voter_list_codec import decode_record, encode_record
from polity_cli.errors import Unfit
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.services.units.resources.starts import Stage, StartMark
from polity_cli.services.units.supervisor.inheritance import HandoverState, InheritedLease, InheritedRole
from polity_cli.services.units.supervisor.rules.decision import Readiness
from polity_cli.system import processes
from polity_cli.system.clock import monotonic
from polity_cli.system.output import last_line
from polity_cli.system.threads import run_in_thread

FORMAT = "1"
TRIAL_VARIABLE = "POLITY_TRIAL"
"""Asks the command to load its code and settings, to print the formats that it reads, and to exit."""
_HANDOVER_VARIABLE = "POLITY_INHERITANCE"
_TEST_RUN_TIMEOUT_S = 60.0
"""The timeout for the test run. It is shorter than systemd's timeout for a reload."""
_BLOCKED_SIGNALS = {signal.SIGTERM, signal.SIGINT}


class Package(NamedTuple):
    """Everything that is passed across the `exec`. `addresses` come from the old definition.

    `caller` is the socket of the command that is waiting for the reload. `report` is the old connection to
    `polity agent`, which keeps the service in the node's report until the new program has connected.
    """

    inheritance: HandoverState
    addresses: Sequence[str]
    caller: int | None
    report: int | None

    @property
    def descriptors(self) -> list[int]:
        fds = [self.caller, self.report]
        if inherited_role := self.inheritance.holding:
            fds += [*inherited_role.run_lock.fds, inherited_role.run_lock.runner_socket]
        return [fd for fd in fds if fd is not None]


def measure_test_start(command: Sequence[str]) -> float:
    """Return how many seconds the command needs to start. Raises Unfit unless it could take over."""
    began_s = monotonic()
    try:
        done = subprocess.run(
            command,
            env=os.environ | {TRIAL_VARIABLE: FORMAT},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TEST_RUN_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise Unfit(f"the new program did not start within {_TEST_RUN_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise Unfit(f"{command[0]} cannot be started: {error.strerror}") from None
    if done.returncode or FORMAT.encode() not in done.stdout.split():
        raise Unfit(f"the new program cannot take over: {_cause_in(done.stderr)}")
    return monotonic() - began_s


def _cause_in(stderr: bytes) -> str:
    """Return polity's own error message without its hint, or else the last line of Python's traceback."""
    own = [line for line in stderr.splitlines() if line.startswith(b"polity: ")]
    return last_line(own[-1].removeprefix(b"polity: ") if own else stderr) or "it printed no error message"


def execute(command: Sequence[str], package: Package, notify_socket: str) -> NoReturn:
    """Replace this process with the new program. If that raises OSError, this program can continue."""
    environment = os.environ | {_HANDOVER_VARIABLE: encode(package), "NOTIFY_SOCKET": notify_socket}
    signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED_SIGNALS)  # until the new program has its handlers
    try:
        _set_inheritable(package, True)
        os.execve(command[0], list(command), environment)
    finally:
        _set_inheritable(package, False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _BLOCKED_SIGNALS)


def receive() -> Package | None:
    """Return what the old program has handed over, if any. Call this once signals have their handlers."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _BLOCKED_SIGNALS)
    text = os.environ.pop(_HANDOVER_VARIABLE, "")
    if not text:
        return None
    package = decode(text)
    _set_inheritable(package, False)
    for child in list(processes.children(os.getpid())):  # such as the old checker, which ends by itself
        run_in_thread("polity reaper", partial(os.waitpid, child, 0))
    return package


def _set_inheritable(package: Package, is_inheritable: bool) -> None:
    for fd in package.descriptors:
        os.set_inheritable(fd, is_inheritable)


def encode(package: Package) -> str:
    inherited_role = package.inheritance.holding
    fields = {
        "format": FORMAT,
        "addresses": package.addresses,
        "caller": package.caller,
        "report": package.report,
        "was_stopped": package.inheritance.was_stopped,
        "holding": inherited_role and _encode_role(inherited_role),
    }
    data: bytes = msgpack.packb(fields, unicode_errors="surrogateescape")
    return data.hex()


def decode(text: str) -> Package:
    fields = msgpack.unpackb(bytes.fromhex(text), unicode_errors="surrogateescape")
    inherited_role = fields["holding"] and _decode_role(fields["holding"])
    inheritance = HandoverState(inherited_role, fields["was_stopped"])
    return Package(inheritance, fields["addresses"], fields["caller"], fields["report"])


def _encode_role(inherited_role: InheritedRole) -> dict[str, Any]:
    lock = inherited_role.run_lock
    return inherited_role._asdict() | {
        "electorate": encode_record(inherited_role.electorate),
        "run_lock": [lock.path, lock.fd, lock.node_socket, lock.runner_socket, lock.name, lock.is_lent],
    }


def _decode_role(fields: dict[str, Any]) -> InheritedRole:
    """Undo `_encode_role`. The run lock is a file of this node, and `lock` is the cluster's work lock."""
    path, fd, *more = fields["run_lock"]
    run_lock = RunLock(path, fd)
    run_lock.node_socket, run_lock.runner_socket, run_lock.name, run_lock.is_lent = more
    known = {name: value for name, value in fields.items() if name in InheritedRole._fields}
    marks = fields.get("marks")
    readiness = fields.get("readiness")
    return InheritedRole(**known)._replace(
        electorate=decode_record(fields["electorate"]),
        run_lock=run_lock,
        role=_decode_lease(fields["role"]),
        lock=fields["lock"] and _decode_lease(fields["lock"]),
        marks=marks and {unit: StartMark(Stage(stage), since_s) for unit, (stage, since_s) in marks.items()},
        readiness=readiness and Readiness(*readiness),
    )


def _decode_lease(values: list[Any]) -> InheritedLease:
    name, tenure, lease_ends_s = values
    return InheritedLease(name, Tenure(*tenure), lease_ends_s)
