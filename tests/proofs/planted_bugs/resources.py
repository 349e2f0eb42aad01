"""A bug for each claim about the members. Most must be found by random schedules."""

import os
from math import inf

from polity_cli.services.units import job_lock
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.resources import disk_jobs, removal, starts, unit_verdicts
from polity_cli.services.units.resources.group import Group
from polity_cli.services.units.resources.kinds import service
from polity_cli.services.units.resources.login_sessions import LeftoverWorkers
from polity_cli.services.units.resources.snapshot import UnitSnapshot
from polity_cli.services.units.setup import failed_adoption
from polity_cli.services.units.supervisor.publisher import StatusPublisher
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules import changes, deadlines, ending, request_rules, working
from tests.proofs.planted_bugs.checks import RandomServices, RollbackRuns, StopRuns
from tests.proofs.planted_bugs.decisions import alter_decisions, alter_facts
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs import stops
from tests.proofs.simulation.runs.managed_services import draw_change
from tests.proofs.simulation.runs.resource_schedules import draw_backups, draw_disk_jobs
from tests.proofs.simulation.runs.rollbacks import (
    draw_appended_adoption,
    draw_early_failure,
    draw_late_failure,
    draw_warm_up,
)


@bug(RandomServices("M1"))
def a_service_is_not_bound_to_its_mounts(patch):
    patch.setattr(service, "_mount_dependency_settings", lambda mount: "")


@bug(RandomServices("M2", first=56))
def only_the_starts_of_polity_get_the_start_period(patch):
    patch.setattr(UnitSnapshot, "latest_s", lambda *_: 0.0)


@bug(RandomServices("M3"))
def a_unit_with_a_job_counts_as_up(patch):
    shipped = UnitSnapshot.why_not_up.fget

    def why_not_up(snapshot):
        return "" if any(state["Job"] for state in snapshot.states.values()) else shipped(snapshot)

    patch.setattr(UnitSnapshot, "why_not_up", property(why_not_up))


@bug(RandomServices("M4", first=86))
def a_blocked_role_makes_its_supervisors_deaf(patch):
    patch.setattr(request_rules, "refuse_overdue_request", lambda decision, facts: decision)
    for mode in (Mode.BLOCKED, Mode.AWAITING_LOCK):
        alter_facts(patch, mode, lambda facts: facts._replace(pending=None))


@bug(RandomServices("M5"))
def a_pin_leaves_the_timer_of_systemd_running(patch):
    shipped = deadlines.under_pin

    def under_pin(lock, now_s):
        return shipped(lock, now_s)._replace(systemd_deadline_s=lock.deadline_s)

    patch.setattr(deadlines, "under_pin", under_pin)


@bug(RandomServices("M6"))
def a_start_under_a_pin_is_left_to_systemd(patch):
    patch.setattr(starts, "_complete_start", lambda unit, progress, *_: starts.StartStep(progress))


@bug(RandomServices("M6", first=34))
def a_stop_is_not_noted_for_the_next_program(patch):
    patch.setattr(Group, "note_stop", lambda *_: None)


@bug(RandomServices("J1", most=12, draw=draw_disk_jobs))
def an_unmount_does_not_wait_for_jobs(patch):
    patch.setattr(disk_jobs, "running", lambda service: {})


@bug(RandomServices("J1", first=3, most=40, draw=draw_disk_jobs))
def a_job_is_not_killed_when_time_runs_out(patch):
    patch.setattr(disk_jobs, "kill", lambda service: [])


@bug(RandomServices("J1", first=3, most=40, draw=draw_disk_jobs))
def a_new_supervisor_does_not_see_running_jobs(patch):
    patch.setattr(disk_jobs, "_prefix", lambda service: f"{service.runtime_folder}/job-")


@bug(RandomServices("G5", most=12, draw=draw_change))
def a_broken_added_unit_stops_the_group(patch):
    patch.setattr(changes, "failure_to_roll_back", lambda *_: "")


@bug(RandomServices("M6", most=12, draw=draw_change))
def a_rollback_counts_as_a_stop_by_hand(patch):
    patch.setattr(changes, "step_during_rollback", lambda progress, _: starts.StartStep(progress))


@bug(RollbackRuns(draw_late_failure(1), "G10"))
def the_supervisor_undoes_an_adoption(patch):
    patch.setattr(PendingChange, "adopted", [])


@bug(RollbackRuns(draw_late_failure(0), "I1"))
def an_adoption_stays_pending_without_its_command(patch):
    patch.setattr(changes, "_is_adoption_final", lambda *_: False)


@bug(RollbackRuns(draw_early_failure(1), "G1"))
def a_standby_is_added_during_an_undo(patch):
    patch.setattr(failed_adoption, "_wait_for_node", lambda *_: None)


@bug(RollbackRuns(draw_appended_adoption(1), "I3"))
def an_undo_ignores_the_definitions_of_standbys(patch):
    patch.setattr(failed_adoption, "read_reports", lambda *_, **__: {})


@bug(RollbackRuns(draw_warm_up(0), "I2"))
def a_rollback_ignores_the_start_period(patch):
    patch.setattr(PendingChange, "must_stay_healthy", True)


@bug(RandomServices("G5", draw=draw_backups))
def a_cold_backup_moves_the_role(patch):
    patch.setattr(starts, "is_stopped_for_job", lambda *_: False)


@bug(RandomServices("M6", first=16, most=40, draw=draw_backups))
def a_short_job_leaves_no_trace(patch):
    patch.setattr(job_lock, "_leave", os.close)


@bug(StopRuns(stops.draw_failure(0), "K1"))
def a_failed_service_may_stop_for_ever(patch):
    patch.setattr(ending, "FAILED_STOP_S", inf)


@bug(StopRuns(stops.draw_crash_of_another_unit(0), "K2"))
def a_crash_shortens_the_stop_of_every_unit(patch):
    patch.setattr(working, "_failed_units", lambda *_: frozenset())


@bug(StopRuns(stops.draw_hang_behind_a_crash(0), "K8"))
def a_hung_server_may_stop_for_ever_after_a_crash(patch):
    shipped = ending._default_timeout_s

    def unlimited(state, facts):
        return inf if state.stopping.failed_units else shipped(state, facts)

    patch.setattr(ending, "_default_timeout_s", unlimited)


@bug(StopRuns(stops.draw_crash_during_a_planned_stop(1), "K2"))
def a_crash_limits_a_planned_stop(patch):
    patch.setattr("polity_cli.services.units.resources.snapshot.UnitSnapshot.has_planned_stop", False)


@bug(StopRuns(stops.draw_shared_failure(0), "K1"))
def only_the_first_unit_to_exit_counts_as_failed(patch):
    patch.setattr(working, "_failed_units", lambda unit, *_: frozenset({unit}))


@bug(StopRuns(stops.draw_crash_of_a_needed_unit(0), "K1"))
def a_unit_that_needs_a_crashed_one_may_stop_for_ever(patch):
    patch.setattr(removal, "FAILED_STOP_S", inf)


@bug(StopRuns(stops.draw_planned_stop(0), "K2"))
def a_planned_stop_gets_the_default_timeout(patch):
    patch.setattr(ending, "_default_timeout_s", lambda *_: ending.FAILED_STOP_S)


@bug(StopRuns(stops.draw_failure(1), "K2"))
def the_default_timeout_overrides_a_longer_one(patch):
    patch.setattr(removal, "has_no_stop_timeout", lambda _: True)


@bug(StopRuns(stops.draw_restore(0), "K3"))
def a_pin_only_claims_to_block_starts(patch):
    def unblocked(decision, _):
        return decision._replace(resources=decision.resources._replace(blocks_starts=False))

    alter_decisions(patch, Mode.PINNED, unblocked)


@bug(StopRuns(stops.draw_boot(0), "K3"))
def a_start_that_the_boot_has_queued_survives(patch):
    def without_cancelling(step, _):
        return step._replace(progress=step.progress._replace(is_preparing_pin=False))

    patch.setattr(starts, "_prepare_pin", without_cancelling)


@bug(StopRuns(stops.draw_backup(0), "K3"))
def an_unpin_starts_the_server_during_a_cold_backup(patch):
    def all_due(definition, now_s):
        return starts.StartProgress.all_due(definition.units, now_s)

    patch.setattr(starts, "after_pin", all_due)


@bug(StopRuns(stops.draw_backup(0), "K7"))
def an_unpin_silently_leaves_the_server_down(patch):
    patch.setattr("polity_cli.services.maintenance.pin_cases.still_down_warning", lambda _: "")


@bug(StopRuns(stops.draw_backup(0), "K4"))
def a_cold_backup_counts_as_a_slow_start(patch):
    patch.setattr(StatusPublisher, "_ends_maintenance", lambda *_: False)


@bug(StopRuns(stops.draw_workers(0), "K5"))
def a_restart_leaves_the_workers_in_login_sessions(patch):
    patch.setattr(LeftoverWorkers, "stop", lambda *_: False)


@bug(StopRuns(stops.draw_bound_unit(0), "K6"))
def a_bound_unit_that_fails_to_stop_has_crashed(patch):
    patch.setattr(unit_verdicts, "was_stopped_on_request", lambda _: False)
