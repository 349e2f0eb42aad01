"""A bug for each way in which a worker in a login session, or a stack's container, could be overlooked."""

from polity_cli.services.units.resources import engines, login_sessions
from polity_cli.services.units.resources.kinds.service import ServiceKind
from polity_cli.services.units.resources.kinds.stack import StackKind
from polity_cli.services.units.resources.states import time_of
from tests.proofs.planted_bugs.checks import ManagedRuns
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed.units import STACK, WITH_SESSION
from tests.proofs.simulation.runs.managed_services import Mistake, Script
from tests.proofs.simulation.runs.plan import Incident, Kind

CUT = Incident(6.0, "n0", Kind.PART, ("n0",))
POWER_CUT = Incident(6.0, "n0", Kind.CRASH, ("15",))


def _finds(breaks, unit, incident, fence="watchdog", **options):
    return ManagedRuns(Script((incident,), fences=(fence, fence), units=(unit,), **options), breaks)


@bug(_finds("G1", WITH_SESSION, CUT))
def the_sessions_of_a_service_are_not_its_own(patch):
    patch.setattr(login_sessions, "_belongs_to", lambda *_: False)


@bug(_finds("G1", WITH_SESSION, CUT, adopter="n0"))
def an_adopted_session_is_not_claimed(patch):
    patch.setattr(login_sessions, "claim", lambda _: None)


@bug(_finds("G1", STACK, CUT))
def a_stack_ends_with_its_unit(patch):
    patch.setattr(StackKind, "presence", ServiceKind.presence)


@bug(_finds("G1", STACK, POWER_CUT, fence="manual"))
def no_container_runs_after_a_boot(patch):
    shipped = StackKind.presence

    def presence(kind, members, state, **options):
        return shipped(kind, members, state, **options) if time_of(state, "InactiveExit") else ""

    patch.setattr(StackKind, "presence", presence)


@bug(_finds("M7", STACK, Incident(6.0, "n1", Mistake.START_CONTAINER)))
def a_standby_ignores_the_traces_of_the_engine(patch):
    patch.setattr(engines.Throttle, "is_due", lambda _: False)
