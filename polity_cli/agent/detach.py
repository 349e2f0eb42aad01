"""Starts the agent in the background unless the node has one, for `polity agent --detach`.

The command holds the presence socket (`core/transport/presence.py`) from before its search for other agents,
and the agent that it forks holds it until it exits. No other command starts an agent in that time. While
Serf is down, the search misses an agent that has only the node's lock. The new one exits when Serf returns.

The command then waits on a private connection. The agent closes it after sending _STARTED, or the error that
has prevented its start.
"""

import errno
import json
import os
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, override

from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.log_file import keep_refreshing_log, open_log, refresh_log
from polity_cli.agent.restart import check_keeps_votes, check_not_redirected
from polity_cli.agent.stop import STOP_WAIT_S, wait_for_exit
from polity_cli.core.config.agent_records import recorded_state_dir
from polity_cli.core.config.agent_units import AgentUnit, enabled_unit
from polity_cli.core.config.paths import unwritable
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.agent_search import find_lock_holder
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.core.transport.presence import ask_presence, bind_presence, log_path, serve_presence
from polity_cli.core.voter.schema import make_folder
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.process_exit import process_exit
from polity_cli.system.shortage import shortage
from polity_cli.system.signals import STOP_SIGNALS, wake_main_thread_on_signals
from polity_cli.system.threads import start_thread
from polity_cli.system.waits import waiting_for

_START_WAIT_S = 30.0
"""A start takes about a second. Even if it hangs, the command ends before cron runs the next one."""
_STARTED = b"started"
_STANDARD_STREAMS = 0, 1, 2


class DetachResult(NamedTuple):
    """The agent that the command has started or found, or else the unit that it has left the start to."""

    agent: RunningAgent = RunningAgent()
    is_new: bool = False
    unit: AgentUnit | None = None


class DetachedLaunch(AgentLaunch):
    """A start in the background. It keeps a leave, because it may come from cron and not from a person."""

    keeps_leave = True
    log: str

    def __init__(self, presence: socket.socket, command: socket.socket, log: str) -> None:
        self._presence = presence
        self._command = command
        self.log = log

    def run(self, serve: Callable[[AgentLaunch], None]) -> None:
        """Turn this newly forked process into the agent."""
        try:
            _leave_caller()
            self._presence.listen()  # callers see the ID of the process that called this last
            refresh_log(self.log)
            start_thread("log file", keep_refreshing_log, self.log)
            serve(self)
        except Exception as error:
            known = error if isinstance(error, PolityError) else shortage(error)
            if known is None:
                raise
            logger.error("exiting: %s", f"{known}; {known.hint}" if known.hint else known)
            self._report(json.dumps([str(known), known.hint, known.exit_code]).encode())
            process_exit.exit(known.exit_code)

    @override
    def show_presence(self, settings: Settings, is_stopping: Callable[[], bool]) -> None:
        logger.info("started in the background as process %d", os.getpid())
        serve_presence(self._presence, self.log, is_stopping)

    @override
    def on_started(self) -> None:
        self._report(_STARTED)

    def _report(self, result: bytes) -> None:
        with self._command, suppress(OSError):  # the command has exited, or already has a result
            self._command.sendall(result)


def ensure_agent(
    settings: Settings, serve: Callable[[AgentLaunch], None], warn: Callable[[str], None], *, is_chosen: bool
) -> DetachResult | None:
    """Call `serve` in a new background process, unless the node has an agent.

    That process returns too, with None. `is_chosen` means that the namespace and the Serf agent are known to
    be the intended ones. Raises the PolityError with which the agent has failed to start.
    """
    _occupy_standard_streams()
    deadline = Deadline(STOP_WAIT_S)
    if agent := _lasting(ask_presence(settings), deadline):
        return DetachResult(agent)
    if unit := enabled_unit(settings):
        return DetachResult(unit=unit)
    presence = bind_presence(settings)
    if presence is None:
        return DetachResult(ask_presence(settings) or RunningAgent())
    if agent := _lasting(find_lock_holder(settings), deadline):
        presence.close()
        return DetachResult(agent)

    if not is_chosen:
        check_not_redirected(settings)
    check_keeps_votes(settings, recorded_state_dir(settings.namespace, settings.rpc_addr))
    log = log_path(settings)
    _create_log(log, warn)
    to_agent, to_command = socket.socketpair()
    # The signal waker holds no lock, and the child replaces that of the status line.
    if pid := os.fork():
        presence.close()
        to_command.close()
        _wait_for_start(to_agent, pid, log)
        return DetachResult(RunningAgent(pid, os.geteuid(), log=log), is_new=True)
    to_agent.close()
    DetachedLaunch(presence, to_command, log).run(serve)
    return None


def _occupy_standard_streams() -> None:
    """Keep the sockets off the descriptors that the agent redirects, if the caller has closed those."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) in _STANDARD_STREAMS:
        pass
    os.close(descriptor)


def _lasting(agent: RunningAgent | None, deadline: Deadline) -> RunningAgent | None:
    """Return the agent, unless it is stopping and exits by the deadline."""
    if agent and agent.is_stopping and agent.pid and wait_for_exit(agent.pid, deadline):
        return None
    return agent


def _create_log(path: str, warn: Callable[[str], None]) -> None:
    """Raise BadConfiguration if the state directory is not writable. Other errors only cost the log."""
    folder = os.path.dirname(path)
    try:
        make_folder(folder)
        os.close(open_log(path))
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT) and not os.access(f"{folder}/", os.W_OK):
            raise unwritable(folder, error) from None
        warn(f"the agent has no log until {path} can be written: {error.strerror}")


@waiting_for("the agent to start")
def _wait_for_start(agent: socket.socket, pid: int, log: str) -> None:
    agent.settimeout(_START_WAIT_S)
    try:
        result = agent.makefile("rb").read()
    except TimeoutError:
        return
    if not result:
        raise PolityError("the agent exited while it was starting", hint=f"see its log, {log}")
    if result != _STARTED:
        with suppress(ChildProcessError):  # the caller ignores SIGCHLD
            os.waitpid(pid, 0)  # or a repeated command might still find this agent
        message, hint, exit_code = json.loads(result)
        error = PolityError(message, hint=hint)
        error.exit_code = exit_code
        raise error


def _leave_caller() -> None:
    """Give up the caller's terminal, pipes, locks and signal settings."""
    os.setsid()
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in _STANDARD_STREAMS:
        os.dup2(null, descriptor)
    os.close(null)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", errors="backslashreplace")
    # Python's own descriptors are not inheritable, so these are exactly the caller's.
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # the listing's own descriptor is closed already
            if descriptor not in _STANDARD_STREAMS and os.get_inheritable(descriptor):
                os.close(descriptor)
    os.environ.pop("NOTIFY_SOCKET", None)

    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    wake_main_thread_on_signals()
