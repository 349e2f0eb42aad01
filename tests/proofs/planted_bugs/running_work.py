"""A bug for each trap of adoptions, replacements and pins."""

from math import inf

from polity_cli.core.client.leases import Leases
from polity_cli.roles.run import disk_pins, pins, work_lock
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.work_lock import WorkLock, free
from polity_cli.services.maintenance import pin, pin_cases
from polity_cli.services.units.supervisor import inheritance
from polity_cli.services.units.supervisor.adoption import Adoption
from polity_cli.services.units.supervisor.inheritance import InheritedRole
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.reload import SupervisorReload
from polity_cli.services.units.supervisor.role_keeper import RoleKeeper
from polity_cli.services.units.supervisor.rules import deadlines, request_rules, working
from polity_cli.services.units.supervisor.rules.decide import RULES
from polity_cli.services.units.supervisor.rules.decision import BackgroundTask, Transition
from polity_cli.services.units.supervisor.supervisor import Supervisor
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from tests.proofs.planted_bugs.checks import ManagedRuns
from tests.proofs.planted_bugs.decisions import alter_decisions, with_timers
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed.deeds import Removal
from tests.proofs.simulation.runs.managed_services import Care, Mistake, Repair, Script, Table
from tests.proofs.simulation.runs.plan import Incident, Kind

PIN = Incident(5.0, "n0", Care.PIN)
UNPIN = Incident(8.0, "n0", Care.UNPIN)


def _finds(breaks, *incidents, **options):
    return ManagedRuns(Script(incidents, **options), breaks)


def _cut(at_s):
    return Incident(at_s, "n0", Kind.PART, ("n0",))


def _reload(lease_s, at_s=4.0):
    return Incident(at_s, "n0", Care.RELOAD, (str(lease_s),))


@bug(_finds("G5", _reload(2), lease_s=2))
def a_replacement_needs_no_longer_lease(patch):
    patch.setattr(request_rules, "has_time_for", lambda *_: True)


@bug(_finds("G5", _reload(60), lease_s=3))
def the_longer_lease_ignores_the_new_line(patch):
    shipped = request_rules.needed_s
    patch.setattr(request_rules, "needed_s", lambda order, bounds: shipped(order._replace(lease_s=0), bounds))


@bug(_finds("G1", _reload(3), _cut(5.0), lease_s=3))
def the_longer_lease_is_not_confirmed(patch):
    def prolong(order, renewals):
        renewals.put(inheritance.boottime_s() + 10, renewals.held.tenure)

    patch.setattr(inheritance, "prolong", prolong)


@bug(_finds("G1", _reload(120), _cut(5.0), _cut(80.0), lease_s=3, stops_s=(60.0,)))
def the_new_program_takes_a_fresh_deadline(patch):
    shipped = InheritedRole.held
    patch.setattr(
        InheritedRole, "held", lambda *given: shipped(*given)._replace(confirmed_s=inheritance.boottime_s())
    )


@bug(_finds("G5", _reload(10)))
def the_new_program_starts_on_an_empty_node(patch):
    patch.setattr(SupervisorReload, "inherit", lambda self, state, inherited: state)


@bug(_finds("G7", Incident(0.5001, "n0", Kind.KILL_RUNNER), adopter="n0", stops_s=(0.1,)))
def a_supervisor_adopts_after_a_crash(patch):
    shipped = Supervisor.serve
    patch.setattr(Supervisor, "serve", lambda self, inherited, adopts: shipped(self, inherited, adopts=True))


@bug(_finds("G7", Incident(5.0, "n0", Kind.STOP), adopter="n1", stops_s=(0.1,)))
def an_adoption_waits_for_another_node(patch):
    patch.setattr(Adoption, "obstacle", lambda *_: "")
    patch.setattr(Adoption, "has_run_alone", lambda *_: True)


@bug(_finds("G5", Incident(0.2, "n2", Table.ELECT), Incident(15.0, "n0", Care.RELOAD, ("10",)), adopter="n0"))
def an_adoption_waits_for_an_agent_that_keeps_the_role(patch):
    patch.setattr(Adoption, "_take_from_agent", lambda *_: None)


@bug(_finds("G1", PIN, _cut(9.0)))
def the_holder_disarms_before_the_pin_is_chosen(patch):
    proposed = []

    def disarm(decision, facts):
        is_asked = proposed and facts.lock.lease.tenure.holder == "n0"
        return with_timers(decision, fence_s=inf) if is_asked else decision

    patch.setattr(pins, "pin", lambda session, name, *_: (proposed.append(name), session.query(name))[1])
    alter_decisions(patch, Mode.RUNNING, disarm)


@bug(_finds("G6", PIN, _cut(8.0)))
def a_pin_leaves_the_watchdog_armed(patch):
    shipped = deadlines.under_pin
    patch.setattr(deadlines, "under_pin", lambda *given: shipped(*given)._replace(fence_s=None))


@bug(_finds("G6", Incident(4.0, "n0", Kind.UNLINK, ("n1", "n2")), PIN))
def a_pin_succeeds_before_the_holder_knows(patch):
    patch.setattr(pin_cases, "is_in_force", lambda *_: True)


@bug(_finds("G1", PIN, _cut(7.0), UNPIN))
def the_lock_can_lapse_before_the_holder_has_a_deadline(patch):
    patch.setattr(pins, "unpin", pins.lease_again)


@bug(_finds("G1", PIN, UNPIN, _cut(12.0)))
def an_unpin_without_an_answer_counts_as_not_done(patch):
    shipped = WorkLockManager.restoring_lease

    def restoring_lease(self):
        self.renewals.confirmer.stop()  # the answers are lost
        self.renewals.put = lambda *_: None
        return shipped(self)

    def running(state, facts):
        if BackgroundTask.RESTORE_LEASE not in facts.busy:
            return working.running(state, facts)
        patch.setattr(working, "_may_unpin", lambda *_: False)
        return Transition(Mode.PINNED, state, "has no answer")

    patch.setattr(WorkLockManager, "restoring_lease", restoring_lease)
    patch.setitem(RULES, Mode.RUNNING, running)


@bug(
    _finds(
        "G1", Incident(4.0, "n0", Kind.PAUSE, ("30",)), PIN, Incident(6.0, "n0", Mistake.UNBLOCK), lease_s=20
    )
)
def a_pin_releases_the_earlier_tenure(patch):
    shipped = pins.pin

    def releasing(session, name, lock, *more):
        patch.setattr(Leases, "ended", lambda *_, **__: lock.term)
        return shipped(session, name, lock, *more)

    patch.setattr(pins, "pin", releasing)


@bug(
    _finds(
        "G1",
        _reload(60),
        _reload(3, 9.0),
        PIN._replace(at_s=14.0),
        UNPIN._replace(at_s=16.0),
        _cut(20.0),
        _cut(70.0),
        rates=(0.9, 1.1, 1.1),
    )
)
def a_new_term_keeps_the_deadline_of_a_longer_lease(patch):
    patch.setattr(Holder, "on_new_term", lambda self, term, now_s: setattr(self, "_term", term))


@bug(_finds("G6", PIN, Incident(8.0, "n2", Kind.RECALL)))
def pinned_work_follows_its_role(patch):
    patch.setattr(RoleKeeper, "_tolerates", lambda *_: False)


@bug(
    _finds("G6", PIN, Incident(8.0, "n0", Kind.CRASH, ("15",)), Incident(10.0, "n2", Kind.TRANSFER, ("n1",)))
)
def a_boot_ends_the_pin(patch):
    def clear(self, reason):
        with self._client.session() as session, session.changing_work_locks():
            free(session, self._names[0], reason)

    patch.setattr(WorkLock, "clear", clear)


PAUSE = Incident(4.0, "n0", Repair.PAUSE)
DISK_PIN = Incident(8.0, "n1", Repair.PIN)


@bug(_finds("G8", PAUSE, DISK_PIN, stops_s=(0.1,)))
def a_request_for_the_disk_counts_as_a_transfer(patch):
    patch.setattr(WorkLockManager, "pin_on_request", lambda *_: None)


@bug(_finds("G8", PAUSE, DISK_PIN, UNPIN._replace(at_s=14.0), stops_s=(0.1,)))
def a_disk_pin_forgets_the_pause(patch):
    patch.setattr(disk_pins, "suspends_pause", lambda _: False)


@bug(_finds("G1", PAUSE, DISK_PIN, fences=("manual", "manual")))
def a_disk_pin_waits_for_no_earlier_work(patch):
    patch.setattr(pin.Pinning, "_obstacle_to_request", lambda *_: None)
    patch.setattr(WorkLock, "_has_lapsed", lambda *_: True)
    patch.setattr(work_lock, "wait_for_runs", lambda *_, **__: Wait())


@bug(_finds("G6", PIN, Incident(12.0, "n0", Removal.STEP_DOWN)))
def a_pinned_supervisor_steps_down(patch):
    shipped = working._handle_pending_request

    def obeying(decision, facts):
        if facts.pending:
            decision = decision._replace(state=decision.state._replace(mode=Mode.RUNNING))
        return shipped(decision, facts)

    patch.setattr(working, "_handle_pending_request", obeying)
