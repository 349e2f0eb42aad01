"""A bug for each step of a term, and for each way in which a work lock could be freed."""

from math import inf

from polity_cli.core.client import session
from polity_cli.roles.run import work_lock
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.work_lock import WorkLock
from polity_cli.services.maintenance import evacuation, pause
from polity_cli.services.units.fences import watchdog
from polity_cli.services.units.resources.goals import StopFacts
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules.decision import BackgroundTask
from polity_cli.services.units.supervisor.rules.facts import Facts
from polity_cli.services.units.watchdog_owner import Owner
from tests.proofs.planted_bugs.checks import ManagedRuns
from tests.proofs.planted_bugs.decisions import alter_decisions, alter_facts, with_timers
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed_services import Act, Script
from tests.proofs.simulation.runs.plan import Incident, Kind

MANUAL = {"fences": ("manual", "manual")}
CUT = Incident(6.0, "n0", Kind.PART, ("n0",))
RECALL = Incident(6.0, "n2", Kind.RECALL)


def _finds(breaks, *incidents, **options):
    return ManagedRuns(Script(incidents, **options), breaks)


def _with_role_as_good_as_the_lock(facts):
    if facts.lock.lease is None:
        role = facts.role.lease._replace(lost="", deadline_s=inf)
    else:
        role = facts.role.lease._replace(lost="", deadline_s=facts.lock.lease.deadline_s)
    return facts._replace(role=facts.role._replace(lease=role))


def _before(patch, owner, name, first):
    shipped = getattr(owner, name)
    patch.setattr(owner, name, lambda *arguments: (first(*arguments), shipped(*arguments))[1])


@bug(_finds("G1", Incident(6.0, "n0", Kind.KILL_RUNNER), RECALL, **MANUAL))
def a_new_supervisor_assumes_that_nothing_is_here(patch):
    def assume(facts):
        if facts.role.lease is not None or not facts.lock.is_owed:
            return facts
        return facts._replace(resources=facts.resources._replace(stop=StopFacts(is_gone=True)))

    alter_facts(patch, Mode.STOPPING, assume)
    # A resource that it did notice would be "stopped" again and again, without any simulated time passing.
    patch.setattr(Facts, "stray", "")


@bug(_finds("G1", RECALL))
def each_node_has_a_work_lock_of_its_own(patch):
    shipped = WorkLock.take
    patch.setattr(WorkLock, "take", lambda it, seat, *rest: shipped(it, it._client.settings.rpc_addr, *rest))


@bug(_finds("G3", RECALL, Incident(19.0, "n1", Act.PAUSE), Incident(30.0, "n1", Kind.PAUSE, ("12",))))
def the_role_is_not_checked_after_the_lock(patch):
    def until_the_first_start(facts):
        snapshot = facts.resources.snapshot
        return facts if snapshot and not snapshot.is_stopped else _with_role_as_good_as_the_lock(facts)

    alter_facts(patch, Mode.AWAITING_LOCK, _with_role_as_good_as_the_lock)
    alter_facts(patch, Mode.RUNNING, until_the_first_start)


@bug(_finds("G1", CUT))
def the_watchdog_is_not_armed(patch):
    patch.setattr(watchdog.WatchdogFence, "arm", lambda *_: None)


@bug(_finds("G1", CUT))
def the_owner_feeds_an_overdue_claim(patch):
    shipped = Owner.step
    patch.setattr(Owner, "step", lambda it, claims: shipped(it, [c._replace(until_s=1e9) for c in claims]))


@bug(_finds("G1", CUT, kills_owners=True, rates=(0.9, 1.1, 1.1)))
def the_lease_covers_one_timeout_of_the_device(patch):
    shipped = watchdog.feed_window_s
    patch.setattr(watchdog, "feed_window_s", lambda bounds, timeout_s: shipped(bounds, timeout_s) + timeout_s)


@bug(_finds("G1", CUT, kills_owners=True))
def a_new_owner_opens_the_device_at_once(patch):
    _before(patch, Owner, "step", lambda it, _: setattr(it, "_device", it._device or it._open_device()))


@bug(_finds("G4", RECALL, stops_s=(0.1,), fences=("manual",)))
def a_lost_role_stops_nothing(patch):
    alter_facts(patch, Mode.RUNNING, _with_role_as_good_as_the_lock)


@bug(_finds("G1", RECALL, **MANUAL))
def the_lock_is_given_back_before_the_check(patch):
    def release(decision, facts):
        return decision.with_task(BackgroundTask.RELEASE_LOCK) if facts.lock.lease else decision

    alter_decisions(patch, Mode.STOPPING, release)


@bug(_finds("G1", CUT))
def the_watchdog_is_disarmed_before_the_check(patch):
    alter_decisions(patch, Mode.STOPPING, lambda decision, _: with_timers(decision, fence_s=inf))


@bug(_finds("G2", CUT, stops_s=(0.1,)))
def disarming_needs_a_quorum(patch):
    def ask_first(decision, facts):
        return with_timers(decision, fence_s=None) if facts.lock.is_owed else decision

    alter_decisions(patch, Mode.RELEASING, ask_first)


@bug(_finds("G1", CUT, **MANUAL))
def a_manual_lock_lapses(patch):
    _before(patch, WorkLock, "take", lambda it, *_: setattr(it, "_lock_can_expire", True))


@bug(_finds("G4", Incident(6.0, "n0", Kind.CRASH, ("15",)), **MANUAL))
def a_manual_lock_stays_after_a_boot(patch):
    patch.setattr(WorkLock, "clear", lambda *_: None)


@bug(_finds("G1", RECALL, Incident(18.0, "n0", Act.UNBLOCK)))
def a_free_lock_needs_no_wait_for_its_lease(patch):
    patch.setattr(work_lock, "node_with_work", lambda _, name, lock, deadline: lock.holder)
    patch.setattr(work_lock, "wait_for_runs", lambda *_, **__: Wait())


@bug(_finds("G1", CUT, Incident(8.0, "n0", Act.MEDDLE), **MANUAL))
def a_recall_frees_a_work_lock(patch):
    patch.setattr(session, "check_no_lock", lambda _: None)


@bug(_finds("G3", Incident(6.0, "n0", Act.DRAIN)))
def a_drain_ignores_the_work_lock(patch):
    patch.setattr(evacuation, "strays", lambda *_: iter(()))
    patch.setattr(evacuation, "node_with_work", lambda *_: None)


@bug(_finds("G3", Incident(6.0, "n0", Act.PAUSE)))
def a_pause_ignores_the_work_lock(patch):
    patch.setattr(pause, "strays", lambda *_: iter(()))
    patch.setattr(pause, "node_with_work", lambda *_: None)
