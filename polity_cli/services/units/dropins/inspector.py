"""Periodically inspects a managed service from its supervisor, and repairs the files that polity installed.

This runs in its own thread, because systemd and the disks may hang. It never stops a resource.
"""

import threading
from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.wire.managed_services import Disk, Effect, Findings, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.dropins.accounts import account_ids
from polity_cli.services.units.dropins.dangers import dangers_of
from polity_cli.services.units.dropins.data_disks import DataDisk
from polity_cli.services.units.dropins.guards import guarded_units
from polity_cli.services.units.dropins.neighbours import guarded_requirements
from polity_cli.services.units.dropins.repair import Repair
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disks
from polity_cli.system import systemd_signals
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop, Wakeup
from polity_cli.system.threads import start_thread

_INSPECTION_INTERVAL_S = 120.0
"""The interval between inspections, unless systemd reloads.

Each one starts about ten processes, and more if the service has a disk.
"""
_PROBLEM_INTERVAL_S = 15.0
"""The interval while there is a problem. It is shorter, because not every fix involves a reload."""
_DISK_CHECK_S = 10.0
"""The interval between checks of the data disks. A check costs two small processes for each mounted disk."""
_MIN_INTERVAL_S = 1.0
"""The minimum time between inspections. A package upgrade reloads systemd many times."""


class ServiceInspector:
    """Inspects a service and keeps the latest findings. The simulation replaces this class."""

    def __init__(self, service: ManagedService, definition: Definition) -> None:
        self._service = service
        self._definition = definition
        self._repair = Repair(service)
        self._findings = Findings()
        self._disk_problems: tuple[ServiceProblem, ...] = ()
        self._publish_lock = threading.Lock()
        self._wakeup = Wakeup()

    def begin(self, on_findings: Callable[[Findings], object], ending: Stop) -> None:
        """Start the thread, which calls `on_findings` with each change until `ending` is set."""
        # This node could win the role before the first inspection ends, and systemd would not stop the start.
        if guarded := guarded_units():
            with suppress(Unfit):  # a systemd that does not answer starts nothing either
                lacking = guarded_requirements(inspection.look(self._definition.units), guarded)
                self._findings = Findings(tuple(each.problem for each in lacking))
                _log_new_problems(self._findings.problems, ())
                self._publish(on_findings)
        start_thread("polity upkeep", self._run, on_findings, ending)
        if self._definition.mounts:  # a separate thread, because reading a disk's UUID can hang with the disk
            start_thread("polity disks", self._watch_disks, on_findings, ending)

    def check_eligible(self) -> None:
        """Raise Unfit if the latest inspection has found that the resources cannot start. Never waits."""
        for problem in self._findings.problems:
            if problem.effect == Effect.UNFIT:
                raise Unfit(problem.text, hint=problem.hint)

    def _run(self, on_findings: Callable[[Findings], object], ending: Stop) -> None:
        systemd_signals.on_reload(self._wakeup.wake)
        with ending.waking(self._wakeup.wake):
            while not ending.is_set():
                findings = Findings(self._find_problems(), self._find_disks(), self._find_account_ids())
                logger.debug("the inspection of %s has found %s", self._service.stem, findings)
                if findings != self._findings and not ending.is_set():
                    _log_new_problems(findings.problems, self._findings.problems)
                    self._findings = findings
                    self._publish(on_findings)
                if not ending.wait(_MIN_INTERVAL_S):
                    self._wakeup.sleep(_PROBLEM_INTERVAL_S if findings.problems else _INSPECTION_INTERVAL_S)

    def _watch_disks(self, on_findings: Callable[[Findings], object], ending: Stop) -> None:
        data_disks = [DataDisk(unit) for unit in self._definition.mounts]
        while not ending.is_set():
            problems = tuple(problem for disk in data_disks if (problem := disk.check()))
            if problems != self._disk_problems and not ending.is_set():
                _log_new_problems(problems, self._disk_problems)
                self._disk_problems = problems
                self._publish(on_findings)
            ending.wait(_DISK_CHECK_S)

    def _publish(self, on_findings: Callable[[Findings], object]) -> None:
        with self._publish_lock:
            on_findings(self._findings._replace(problems=(*self._disk_problems, *self._findings.problems)))

    def _find_problems(self) -> tuple[ServiceProblem, ...]:
        try:
            states = inspection.look(self._definition.units)
            if self._repair.is_due(states):
                if not self._repair.attempt():  # do not report files that `add` is changing
                    self._wakeup.wake()
                    return self._findings.problems
                states = inspection.look(self._definition.units)
            return (
                *(each.problem for each in guarded_requirements(states, guarded_units())),
                *inspection.inspect(self._service, self._definition, states),
                *(danger.problem for danger in dangers_of(self._definition, states)),
                *self._repair.problems,
            )
        except (Unfit, OSError, ValueError) as error:
            # A failed inspection does not show that the earlier problems are fixed, so keep them.
            failure = ServiceProblem(
                Effect.DOUBTFUL,
                "polity cannot inspect the service's units",
                "see `journalctl -u 'polity-service@*'`",
            )
            if failure in self._findings.problems:
                return self._findings.problems
            logger.warning("cannot inspect the service's units: %s", error)
            return (*self._findings.problems, failure)

    def _find_disks(self) -> tuple[Disk, ...]:
        """Return a description of each disk.

        A disk that has become unreadable, as an LVM volume does after a switchover, keeps its last known
        UUID.
        """
        earlier = {disk._replace(uuid=""): disk for disk in self._findings.disks}
        return tuple(earlier.get(disk, disk) for disk in map(disks.disk_of, self._definition.mounts))

    def _find_account_ids(self) -> tuple[str, ...]:
        try:
            return account_ids(self._definition)
        except Unfit:  # `_find_problems` reports that systemd does not answer
            return self._findings.account_ids


def _log_new_problems(problems: tuple[ServiceProblem, ...], known: tuple[ServiceProblem, ...]) -> None:
    for problem in problems:
        if problem not in known:
            logger.warning("%s; %s", problem.text, problem.hint)
