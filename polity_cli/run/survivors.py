"""Finds and kills the processes that a run on a terminal leaves if it is killed together with its watchdog.

The kernel then kills only the command's first process, because the group belongs to the caller.

A process provably belongs to the run if it has the run's random ID in its environment *and* is in the session
of its terminal, or if it descends from such a process. The ID alone is no proof, because at(1) copies the
environment into jobs that the watchdog would never have stopped. Daemons have a session of their own, so they
cannot be told from such jobs, and are only listed.

A step under sudo(8) has lost the ID, and this user may be unable to kill it. Only its ancestors lead to it,
so they are suspended until it has exited: they start no further steps, and keep this node from releasing the
role or running the command again.
"""

import os
import signal

from polity_cli.run.run_locks import RunInvocation, RunRecord
from polity_cli.system import processes
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.log import logger

INVOCATION_VARIABLE = "POLITY_INVOCATION"
_KILL_FOR_S = 1.0
"""How long to chase new processes, and to wait for killed ones to disappear."""


def kill_survivors(record: RunRecord, node: str) -> list[int]:
    """Kill the provable survivors of the run whose unlocked file has this record.

    Returns the processes that may still belong to it, as far as this user can find them.
    """
    if not record.is_on_terminal or record.is_idle:  # what an idle run has left was spared on purpose
        return []
    if record.invocation is None:
        return _others(f"POLITY_ROLE={record.role}", f"POLITY_NODE={node}", f"POLITY_TERM={record.term}")
    deadline = Deadline(_KILL_FOR_S)
    killed: set[int] = set()
    while True:
        suspects = _others(f"{INVOCATION_VARIABLE}={record.invocation.id}")
        proven = _provable(suspects, record.invocation)
        unkillable = set(filter(processes.refuses_signals, proven))
        ancestors = {pid for pid in proven - unkillable if not unkillable.isdisjoint(processes.family(pid))}
        processes.signal_all(sorted(ancestors), signal.SIGSTOP)
        targets = proven - unkillable - ancestors
        if not targets or not deadline.left_s():
            return sorted({*suspects, *unkillable})
        if new := targets - killed:
            names = processes.describe(new)
            logger.warning("the `polity run` of %s was killed; killing its processes: %s", record.role, names)
        processes.signal_all(sorted(targets), signal.SIGKILL)  # parents mostly have the lower IDs
        killed |= targets
        sleep(processes.EXIT_POLL_S)


def _provable(suspects: list[int], invocation: RunInvocation) -> set[int]:
    """Return the running processes that belong to the invocation."""
    pids: set[int] = set()
    for pid in suspects:
        if processes.session_of(pid) == invocation.session:
            pids.update(processes.family(pid, lambda member: member != os.getpid()))
    return set(filter(processes.is_running, pids))


def _others(*entries: str) -> list[int]:
    """Return the processes with these variables, except our own: a command may start its own successor."""
    return sorted(set(processes.of_environment(*entries)).difference(processes.family(os.getpid())))
