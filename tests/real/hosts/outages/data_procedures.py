"""Sequences of steps that put the database's data at risk: long jobs, restores and a full disk."""

import random
from collections.abc import Callable, Iterator

from tests.real.hosts.machine import SHARED_DISK
from tests.real.hosts.outages.draws import (
    job_add,
    kill_supervisor,
    service_add,
    start_dependent,
    wait_for_exit,
)
from tests.real.hosts.outages.steps import TIMEOUT_S, Action, polity, shell
from tests.real.hosts.outages.units import PROGRAM
from tests.real.hosts.outages.view import COLD, MOUNT, NODES, View
from tests.real.hosts.outages.workload import JOURNAL, LONG_JOB_FLAG

_TIMEOUT = f"--timeout={TIMEOUT_S}"
_DB = "db.service"
_START_JOB = """touch {flag}; polity job run {job} >>/var/log/units 2>&1 &
until tail -n 20 {journal} | grep -q ' {job} ' || ! kill -0 $!; do sleep 0.3; done"""
_FINISH_JOB = """rm -f {flag}
while systemctl is-active polity-job-manual@{job} | grep -q activating; do sleep 0.3; done"""


class DataProcedures:
    """Each method yields actions. It must only be called while `database_node` returns a node."""

    def __init__(self, rng: random.Random, see: Callable[[], View]) -> None:
        self._rng = rng
        self._see = see
        self._node = database_node(see())

    def long_job(self) -> Iterator[Action]:
        """Take the database away from a job that is writing to its disk."""
        node = self._node
        yield from self._start_job("dump")
        choices = [
            Action("crash", node, ("systemctl", "kill", "--signal=KILL", _DB), "db", _DB),
            Action(self._rng.choice(["reboot", "cut", "cut unseen"]), node),
            kill_supervisor(node, "db"),
            self._command("recall"),
            self._command("pause"),
        ]
        if MOUNT in self._see().machines[node].members("db"):
            choices.append(Action("stop", node, ("systemctl", "stop", MOUNT), "db", MOUNT))
        standbys = self._see().standbys("db")
        choices += [self._command("transfer", f"--to={target}", target=target) for target in standbys]
        yield self._rng.choice(choices)
        yield self._finish_job("dump")

    def cold_backup(self) -> Iterator[Action]:
        """Run commands that must not start the server while a job copies its files."""
        yield from self._start_job(COLD, "restart")
        if self._rng.random() < 0.5:
            yield self._command("pin")
            yield self._command("unpin")
        else:
            yield from self._rng.sample(self._routine_commands(), 2)
        yield self._finish_job(COLD)

    def restore(self) -> Iterator[Action]:
        """Follow the manual's restore, with events in the middle that must not start the server."""
        yield self._command("pause")
        node = self._rng.choice([self._node, *self._see().standbys("db")])
        self._node = node
        yield self._command("pin", f"--on={node}", "--no-start", target=node)
        if self._see().is_pinned("db", node) and self._see().holder("db") == node:
            write = Action("restore", node, (PROGRAM, "restore", self._rng.randbytes(4).hex()), "db")
            yield write
            if self._rng.random() < 0.6:
                yield Action(self._rng.choice(["reboot", "reset"]), node)
            yield self._rng.choice([kill_supervisor(node, "db"), *self._routine_commands()])
            yield start_dependent(node)
            if MOUNT in self._see().machines[node].members("db"):
                wait = f"timeout {TIMEOUT_S} sh -c 'until mountpoint -q /var/data; do sleep 0.3; done'"
                write = shell("restore", node, f"{wait}; {' '.join(write.words)}", role="db")
            yield write
        yield self._command("unpin")
        yield self._command("clear")
        yield self._command("resume")

    def full_disk(self) -> Iterator[Action]:
        """Fill the shared disk. With a health check, polity has to kill the server, which refuses to stop."""
        line = self._see().machines[self._node].services["db"]
        if MOUNT not in line.units:
            return
        script = f"! cat /dev/zero >{SHARED_DISK}/ballast"
        if line.values("--health-cmd"):
            script = wait_for_exit(_DB, after=script)
        yield shell("fill disk", self._node, script, role="db", target=_DB)
        yield shell("free disk", self._node, f"rm {SHARED_DISK}/ballast", role="db")

    def _routine_commands(self) -> list[Action]:
        node = self._node
        view = self._see()
        return [
            polity("service reload", node, "db", role="db"),
            polity("upgrade", node),
            service_add(view, node, "db", view.machines[node].services["db"], "--timeout=3"),
            self._command("resume"),
            self._command("clear"),
            Action("daemon-reload", node, ("systemctl", "daemon-reload")),
        ]

    def _start_job(self, job: str, *arguments: str) -> Iterator[Action]:
        # With the default lease, the job has enough time for its last batch after SIGTERM.
        yield job_add(self._node, job, ["--at=@yearly", _TIMEOUT], arguments)
        script = _START_JOB.format(flag=LONG_JOB_FLAG, job=job, journal=JOURNAL)
        yield shell("start job", self._node, script, role=job)

    def _finish_job(self, job: str) -> Action:
        return shell("finish job", self._node, _FINISH_JOB.format(flag=LONG_JOB_FLAG, job=job), role=job)

    def _command(self, verb: str, *words: str, target: str = "") -> Action:
        return polity(verb, self._rng.choice(NODES), "db", *words, _TIMEOUT, role="db", target=target)


def database_node(view: View) -> str:
    """Return the node on which the database runs normally, or ""."""
    node = view.holder("db")
    if not node or not view.machines[node].runs("db") or view.may_fail("db"):
        return ""
    if "db" in view.marked("pinned") or node in view.marked("drained"):
        return ""
    return node
