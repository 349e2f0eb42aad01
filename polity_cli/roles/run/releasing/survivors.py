"""Finds and kills the processes that a run leaves if it is killed together with its watchdog.

The kernel then kills only the command's process group, which a step under timeout(1) has left. On a terminal
it kills only the first process, because the group belongs to the caller.

A process provably belongs to the run if it has the run's random ID in its environment *and* is in the run's
session, or if it descends from such a process. The ID alone is no proof, because at(1) copies the environment
into jobs that the watchdog would never have stopped. Daemons and steps under su(1) have a session of their
own, so they cannot be told from such jobs, and are only listed, unless the run has --leave-running. So are
the session's processes that the run's user cannot inspect, if they started after the command. While any
process is listed, this node neither releases the role nor runs the command again.

This user may be unable to kill a step under sudo(8), but sudo relays SIGTERM to it. sudo also copies the
step's output, so suspending it would freeze the step. The scripts that called it are suspended until it has
exited: they start no further steps, and they are the proof that sudo belongs to the run.
"""

import hashlib
import os
import signal
from contextlib import suppress

from polity_cli.roles.run.process.daemons import without_daemons
from polity_cli.roles.run.run_locks import RunInvocation, RunRecord
from polity_cli.system import processes
from polity_cli.system.clock import Deadline, boot_id, boottime_s, sleep
from polity_cli.system.log import logger
from polity_cli.system.process_stat import ancestors, start_tick_of
from polity_cli.system.proxy_link import proxy

INVOCATION_VARIABLE = "POLITY_INVOCATION"
_KILL_FOR_S = 1.0
"""How long to chase new processes, and to wait for killed ones to disappear."""

_privileged: dict[RunInvocation, dict[int, int | None]] = {}
"""The sudo processes and their steps that the previous search found, each with its start tick.

A second SIGTERM could abort a step's clean-up, and nothing else leads to a step that outlives its sudo.
"""


def new_invocation(random_id: str, spares_daemons: bool = False) -> RunInvocation:
    """Return the marks by which the processes of a command that has yet to start can be found."""
    tick = int(boottime_s() * os.sysconf("SC_CLK_TCK"))
    return RunInvocation(random_id, os.getsid(0), tick, _pid_scope(), spares_daemons, os.geteuid())


def kill_survivors(record: RunRecord) -> list[int]:
    """Kill the provable survivors of the run whose unlocked file has this record.

    Returns the processes that may still belong to it, as far as this user can find them.
    """
    invocation = record.invocation
    if invocation is None or record.is_idle:  # what an idle run has left was spared on purpose
        return []
    deadline = Deadline(_KILL_FOR_S)
    killed: set[int] = set()
    while True:
        suspects = _marked(invocation)
        proven = _provable(suspects, invocation)
        spared = _stop_privileged_steps(record.role, invocation, proven)
        targets = proven - spared
        if not targets or not deadline.left_s():
            return sorted({*suspects, *spared, *_uninspectable(invocation)})
        if new := targets - killed:
            names = processes.describe(new)
            logger.warning("the `polity run` of %s was killed; killing its processes: %s", record.role, names)
        processes.signal_all(sorted(targets), signal.SIGKILL)  # parents mostly have the lower IDs
        killed |= targets
        sleep(processes.EXIT_POLL_S)


def _stop_privileged_steps(role: str, invocation: RunInvocation, proven: set[int]) -> set[int]:
    """Ask sudo to stop the steps that this user cannot kill. Return them, with sudo and its callers."""
    known = _known_privileged(invocation)
    steps = known.union(filter(processes.refuses_signals, proven))
    above = {pid for pid in proven - steps if not steps.isdisjoint(processes.family(pid))}
    # Any set-user-ID program hides its environment, so this also finds su(1).
    relays = set(filter(processes.hides_environment, above))
    processes.signal_all(sorted(above - relays), signal.SIGSTOP)
    # sudo passes the signal on to a second sudo process, which monitors the step's terminal.
    inner = {*processes.children(pid) for pid in relays | known}
    if outermost := relays - inner:
        names = processes.describe(outermost)
        logger.warning("the `polity run` of %s was killed; sending SIGTERM to %s", role, names)
        processes.signal_all(outermost, signal.SIGTERM)
        processes.signal_all(relays, signal.SIGCONT)  # a stopped process would not handle it
    if steps:
        _privileged[invocation] = {pid: start_tick_of(pid) for pid in steps | relays}
    else:
        _privileged.pop(invocation, None)
    return steps | above


def _known_privileged(invocation: RunInvocation) -> set[int]:
    """Return the processes in `_privileged` that still run."""
    known = _privileged.get(invocation, {})
    return {pid for pid, tick in known.items() if start_tick_of(pid) == tick and processes.is_running(pid)}


def _provable(suspects: list[int], invocation: RunInvocation) -> set[int]:
    """Return the running processes that belong to the invocation."""
    pids: set[int] = set()
    for pid in suspects:
        if processes.session_of(pid) == invocation.session:
            pids.update(processes.family(pid, lambda member: member != proxy.started_pid))
    return set(filter(processes.is_running, pids))


def _uninspectable(invocation: RunInvocation) -> set[int]:
    """Return the processes in the run's session that may have the run's ID without showing it."""

    def is_new(pid: int) -> bool:
        tick = start_tick_of(pid)
        return tick is not None and tick >= invocation.start_tick

    def may_lack_id(pid: int) -> bool:
        # An agent that runs as root can read the environment of a step under sudo(8), which has cleared it.
        has_changed_user = invocation.uid != 0 and processes.owner_of(pid) != invocation.uid
        return has_changed_user or processes.hides_environment(pid)

    # After a reboot, in another container, or with a new leader, the same number means another session.
    if invocation.pid_scope != _pid_scope() or is_new(invocation.session):
        return set()
    own = set(processes.family(os.getpid()))
    with suppress(OSError):  # an ancestor has exited, or /proc hides it
        own.update(ancestors())  # or `sudo -u app polity run` would wait for its own sudo
    return {
        pid
        for pid in processes.of_session(invocation.session)
        if pid not in own and is_new(pid) and may_lack_id(pid) and processes.is_running(pid)
    }


def _pid_scope() -> str:
    """Return a short name for this boot and PID namespace."""
    namespace = 0
    with suppress(OSError):
        namespace = os.stat("/proc/self/ns/pid").st_ino
    return hashlib.sha256(f"{boot_id()} {namespace}".encode()).hexdigest()[:8]


def _marked(invocation: RunInvocation) -> list[int]:
    """Return the processes with the run's ID, except our own: a command may start its own successor."""
    marked = processes.of_environment(f"{INVOCATION_VARIABLE}={invocation.id}")
    others = sorted(set(marked).difference(processes.family(proxy.started_pid)))
    return without_daemons(others, [invocation.session]) if invocation.spares_daemons else others
