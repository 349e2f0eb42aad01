"""Forks the watchdog of a run (`watchdog.py`), and manages the pipes to it.

The watchdog is forked as soon as the run has the local lock, so that it can initialise during the election.
It receives the term together with the order to start.
"""

import os
import signal
from contextlib import ExitStack, suppress
from functools import partial

from polity_cli.core.consensus.endings import KILLED
from polity_cli.roles.run.process import watchdog
from polity_cli.roles.run.process.forking import fork
from polity_cli.roles.run.releasing.survivors import INVOCATION_VARIABLE, new_invocation
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import random_bytes
from polity_cli.system.process_exit import foreground_group
from polity_cli.system.programs import python_command


class WatchdogLink:
    """The runner's connection to its watchdog.

    `pid` is 0 while there is no watchdog. `orders` and `events` are the descriptors of the two pipes.
    """

    def __init__(self) -> None:
        self.pid = 0
        self.orders = -1
        self.events = -1
        self._assignment: watchdog.Assignment | None = None

    def prepare(self, spec: RunSpec, node: str, lock: RunLock) -> None:
        """Fork a watchdog for this run, unless one is already waiting. Raises OSError."""
        lock.is_on_terminal = foreground_group() is not None
        if lock.invocation is None:
            lock.invocation = new_invocation(random_bytes(8).hex(), spec.command.leaves_running)
        assignment = assignment_of(spec, node, lock)
        if assignment != self._assignment or self._is_in_state(os.WEXITED | os.WSTOPPED):
            self.dismiss()
            self._fork(assignment)

    def order(self, line: str) -> None:
        """Send an order. A watchdog that is dead or frozen misses it."""
        with suppress(BrokenPipeError, BlockingIOError):
            os.write(self.orders, line.encode() + b"\n")

    def dismiss(self) -> None:
        """Kill a watchdog that has received no order. It shares the lock, and must not outlive the run."""
        if self.pid and not self._is_in_state(os.WEXITED):
            os.kill(self.pid, signal.SIGKILL)
        self.close()

    def close(self) -> None:
        """Tell the watchdog that the run is over, and wait for it."""
        if self.pid:
            self.order(watchdog.WatchdogOrder.DONE)
            os.close(self.orders)
            os.close(self.events)
            self.wait()
            self.pid = 0
            self._assignment = None

    def wait(self) -> None:
        """Wait until the watchdog has exited."""
        with suppress(ChildProcessError):  # it was waited for already
            os.waitpid(self.pid, 0)

    def _is_in_state(self, flags: int) -> bool:
        """Return whether the watchdog is in one of the states that these flags of waitid(2) select."""
        try:
            return os.waitid(os.P_PID, self.pid, flags | os.WNOHANG | os.WNOWAIT) is not None
        except ChildProcessError:  # if SIGCHLD is ignored, the kernel reaps children at once
            return True

    def _fork(self, assignment: watchdog.Assignment) -> None:
        with ExitStack() as watchdogs_ends, ExitStack() as own_ends:
            orders_r, orders_w = os.pipe()
            watchdogs_ends.callback(os.close, orders_r)
            own_ends.callback(os.close, orders_w)
            events_r, events_w = os.pipe()
            watchdogs_ends.callback(os.close, events_w)
            own_ends.callback(os.close, events_r)
            serve = partial(watchdog.serve, assignment, orders_r, events_w)
            keep = {orders_r, events_w, *assignment.locks}
            pid = fork(serve, keep, drop=orders_w, shares_group=assignment.is_on_terminal)
            os.set_blocking(orders_w, False)  # a frozen watchdog does not read
            own_ends.pop_all()  # they are closed only after a failure
        self.pid = pid
        self.orders = orders_w
        self.events = events_r
        self._assignment = assignment


def environment_of(spec: RunSpec, node: str) -> dict[str, str]:
    """Return the environment variables for a command and its health check, except POLITY_TERM."""
    return {
        "POLITY_ROLE": spec.role,
        "POLITY_NODE": node,
        "POLITY_SLOT": spec.slot.plain_name if spec.slot else "",
        "POLITY_ATTEMPT": str(spec.slot.attempt if spec.slot else 1),
        "POLITY_SEAT": str(spec.seat),
    }


def assignment_of(spec: RunSpec, node: str, lock: RunLock) -> watchdog.Assignment:
    # The watchdog has no connection to the voters, so it runs `polity resign` to release the role.
    resign = [*python_command(), "resign", *spec.command.connection_options]
    environment = environment_of(spec, node)
    if lock.invocation is not None:
        environment[INVOCATION_VARIABLE] = lock.invocation.id
    return watchdog.Assignment(
        role=spec.role,
        argv=spec.command.argv,
        environment=environment,
        kill_grace_s=spec.bounds.kill_grace_s,
        locks=lock.fds,
        resign=[*resign, "--released", "--reason", KILLED, "--timeout", "60", "--wait"],
        stop_signal=spec.command.stop_signal,
        lock_name=lock.name,
        linger_s=spec.command.linger_s,
        leaves_daemons=spec.command.leaves_daemons and not spec.is_service,
        leaves_running=spec.command.leaves_running,
        is_on_terminal=lock.is_on_terminal,
        invocation_id=lock.invocation.id if lock.invocation else "",
        is_job=spec.is_job,
        ignores_daemons=spec.command.ignores_daemons,
        awaits_survivors=bool(spec.slot and spec.slot.line),  # its next run would start by itself
        halts=spec.releases_on_success,
    )
