"""Bugs by which a node misses a double mount, or reports one that never was."""

from math import inf

from polity_cli.services.units.supervisor import double_mounts
from polity_cli.services.units.supervisor.double_mounts import DoubleMounts
from tests.proofs.planted_bugs.checks import DoubleMountRuns
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed_services import Act, Mistake, Script
from tests.proofs.simulation.runs.plan import Incident, Kind

PAUSE = Incident(6.0, "n0", Kind.PAUSE, ("20",))
UNBLOCK = Incident(6.0, "n0", Mistake.UNBLOCK)


def _finds(*incidents, fence="watchdog", stop_s=0.0):
    return DoubleMountRuns(Script(incidents, (fence, fence), (stop_s,)), "G9")


@bug(_finds(PAUSE))
def a_stop_in_time_by_the_own_clock_is_no_double_mount(patch):
    shipped = double_mounts.suspect_until_s

    def only_if_late(mounted_s, lock):
        return -inf if lock and mounted_s < lock.covered_until_s else shipped(mounted_s, lock)

    patch.setattr(double_mounts, "suspect_until_s", only_if_late)


@bug(_finds(UNBLOCK, fence="manual", stop_s=99.0))
def a_double_mount_shows_only_after_the_stop(patch):
    patch.setattr(DoubleMounts, "watch", lambda self, lock, stop: stop.wait())


@bug(_finds(Incident(6.0, "n2", Kind.RECALL), Incident(22.0, "n0", Act.UNBLOCK), stop_s=20.0))
def a_successor_that_still_waits_counts_as_a_double_mount(patch):
    patch.setattr(
        double_mounts, "_other_active_node", lambda session, name, _: session.tenure_of(name).holder
    )
