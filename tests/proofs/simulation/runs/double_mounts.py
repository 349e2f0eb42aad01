"""Simulates pauses and wrong unblocks under the fences that cannot prevent a double mount.

G9 of `managed_services.py` holds in both directions here: a node reports a double mount exactly if it had
one.
"""

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed_services import ServiceSimulation
from tests.proofs.simulation.runs.plan import Kind, Schedule
from tests.proofs.simulation.runs.reserved import Pause, Reserved, Scene
from tests.proofs.simulation.runs.schedule import simulate


class DoubleMounts(Reserved):
    """A `Kind.PAUSE` stops the machine's clock too, and its watchdog for the rest of the term."""

    def __init__(self, script, schedule, folder):
        super().__init__(Scene(span_s=50.0), script, schedule, folder)
        self.overtaken = set()
        self._reported = set()

    def on_start(self, machine):
        super().on_start(machine)
        self.overtaken |= set(self._holders()) - {machine.node}

    def on_double_mount(self, machine):
        self._reported.add(machine.node)

    def _apply_incident(self, incident):
        if incident.kind is Kind.PAUSE:
            self._machines[incident.node].watchdog.lose_power()
            self.paused_at.append("at work")
            self._pause_machine(Pause(incident.node, incident.at_s, lasts_s=float(incident.to[0])))
        else:
            super()._apply_incident(incident)

    def _check_mounts(self, *_):
        """The disk has no reservation."""

    def _finish(self):
        ServiceSimulation._finish(self)
        if self._reported != self.overtaken:
            raise Violation(f"G9: {sorted(self.overtaken)} had a double mount, not {sorted(self._reported)}")


def play(script):
    """Raises Violation."""
    schedule = Schedule(script.seed, script.shape, (), script.incidents, False, None, True, ())
    return simulate(script.seed, schedule, lambda *arguments: DoubleMounts(script, *arguments))
