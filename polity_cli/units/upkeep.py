"""Repeats the inspection of a tie in its supervisor, and repairs the tie's own files.

This has its own thread, because systemd and the disks may hang. It never stops a member.
"""

from collections.abc import Callable

from polity_cli.errors import Unfit
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
from polity_cli.units import disks
from polity_cli.units.definition import Definition
from polity_cli.units.tie import Tie
from polity_cli.wire.ties import Effect, Findings


class Upkeep:
    """The simulation replaces this class."""

    def __init__(self, tie: Tie, definition: Definition) -> None:
        self._tie = tie
        self._definition = definition
        self._findings = Findings()

    def begin(self, on_findings: Callable[[Findings], object], ending: Stop) -> None:
        """Start the thread, which calls `on_findings` with each change until `ending` is set."""
        start_thread("polity upkeep", self._run, on_findings, ending)

    def check_fit(self) -> None:
        """Raise Unfit if the latest inspection has found that the members cannot start. Never waits."""
        for flaw in self._findings.flaws:
            if flaw.effect == Effect.UNFIT:
                raise Unfit(flaw.text, hint=flaw.hint)

    def _run(self, on_findings: Callable[[Findings], object], ending: Stop) -> None:
        while not ending.is_set():
            on_findings(Findings(disks=tuple(map(disks.disk_of, self._definition.mounts))))
            ending.wait(120)
