"""Planted bugs in the rules of notifications. Most hide one fact from a shipped function."""

from math import inf
from unittest import mock

from polity_cli.monitoring.notify import all_clear, notifier, subjects, tracker
from polity_cli.monitoring.notify.notifier import Notifier
from polity_cli.monitoring.notify.outage import OutageDetector
from polity_cli.monitoring.notify.tracker import Tracker
from polity_cli.monitoring.status.work import ServiceState, Work

BUGS = []
"""Pairs of a function that plants a bug, and words from the name of the test that must find it."""


def found_by(words):
    def add(plant):
        BUGS.append((plant, words))
        return plant

    return add


def _wrap(patch, owner, name, wrapper):
    """Replaces a function by `wrapper`, which gets the shipped function before the arguments."""
    shipped = getattr(owner, name)
    patch.setattr(owner, name, lambda *args, **options: wrapper(shipped, *args, **options))


def _hide_from_is_unsettled(patch, hide):
    for module in (tracker, all_clear):
        _wrap(patch, module, "is_unsettled", lambda shipped, work, role: shipped(hide(work), role))


def _misread_voters(patch, method, **fields):
    def misled(shipped, self, *args):
        others = {node: state._replace(**fields) for node, state in self._others.items()}
        with mock.patch.object(self, "_others", others):
            return shipped(self, *args)

    _wrap(patch, Notifier, method, misled)


def _mislead_outage_detector(patch, change):
    def changes(shipped, self, journal, snapshot, *rest):
        return shipped(self, journal, snapshot if snapshot.work is None else change(snapshot), *rest)

    _wrap(patch, OutageDetector, "changes", changes)


@found_by("any_outage_sends_one_alert_and_one_recovery_message")
def each_kind_of_outage_is_news(patch):
    patch.setattr(subjects, "_SAME_AS", {})


@found_by("any_outage_sends_one_alert_and_one_recovery_message")
def a_starting_service_is_settled(patch):
    def hide(work):
        return work._replace(services=[it for it in work.services if it.state != ServiceState.STARTING])

    _hide_from_is_unsettled(patch, hide)


@found_by("an_outage_that_becomes_blocked_sends_an_alert_and_no_recovery_message")
def a_role_with_an_error_is_settled(patch):
    _hide_from_is_unsettled(patch, lambda work: work._replace(problems=[]))


@found_by("a_disk_problem_is_not_resolved_by_its_node_becoming_unreachable")
def an_all_clear_needs_no_report(patch):
    def may_be_hidden(shipped, incident, *rest):
        return shipped(incident._replace(needs_report=False), *rest)

    _wrap(patch, tracker, "may_be_hidden", may_be_hidden)


@found_by("any_outage_sends_one_alert_and_one_recovery_message")
def a_take_over_is_told_beside_its_all_clear(patch):
    patch.setattr(Tracker, "_ends_an_error", lambda *_: False)


@found_by("a_failover_is_notified_once_and_frequent_ones_are_damped")
def an_old_take_over_is_news(patch):
    patch.setattr(tracker, "_RECENT_S", inf)


@found_by("rolling_reboot")
def warnings_add_up(patch):
    _wrap(patch, Tracker, "_stays_pending", lambda shipped, *args, **_: shipped(*args, may_be_present=True))


@found_by("a_brief_handover_is_not_notified_but_rapid_flapping_is")
def errors_do_not_add_up(patch):
    def stays_suspect(shipped, *args, may_be_present):
        return may_be_present and shipped(*args, may_be_present=True)

    _wrap(patch, Tracker, "_stays_pending", stays_suspect)


@found_by("rolling_reboot")
def a_booting_voter_has_lost_its_quorum(patch):
    def delay_s(shipped, self, *args):
        with mock.patch.object(self, "has_had_quorum", True):
            return shipped(self, *args)

    _wrap(patch, Tracker, "_delay_s", delay_s)


@found_by("a_failure_fixed_by_a_retry_is_not_notified")
def a_running_retry_is_not_awaited(patch):
    def delay_s(shipped, job, retries):
        return shipped(job._replace(last=job.last._replace(fate=tracker.SlotOutcome.ENDED)), retries)

    _wrap(patch, tracker, "_delay_for_retries_s", delay_s)


@found_by("flapping_is_damped")
def earlier_returns_do_not_count(patch):
    _wrap(patch, tracker, "_stable_s", lambda shipped, incident, journal: shipped(incident, ()))


@found_by("lost_quorum")
def an_unread_status_has_no_problems(patch):
    def changes(shipped, self, journal, snapshot, now, blind):
        if snapshot.work is not None:
            return shipped(self, journal, snapshot, now, blind)
        with mock.patch.object(self, "_gone_since", {}):
            begun = shipped(self, journal, snapshot, now, blind)
        empty = snapshot._replace(work=Work(problems=snapshot.problems))
        with mock.patch.object(self, "_begun", return_value=begun):
            return shipped(self, journal, empty, now, blind)

    _wrap(patch, Tracker, "changes", changes)


@found_by("may_die")
def journals_are_not_merged(patch):
    _wrap(patch, Notifier, "hear", lambda shipped, self, others, _, **rest: shipped(self, others, (), **rest))


@found_by("is_replaced")
def a_blind_leader_stays(patch):
    def leader(self):
        states = {**self._others, self._node: self.state}
        return min(states, key=lambda node: (not states[node].leads, node))

    patch.setattr(Notifier, "_leader", leader)


@found_by("delivers_for")
def failures_are_always_the_receivers(patch):
    patch.setattr(Notifier, "_has_one_recovered", lambda *_: True)


@found_by("lost_quorum")
def a_follower_never_had_a_quorum(patch):
    def hear(shipped, self, *args, **options):
        before = self._tracker.has_had_quorum
        shipped(self, *args, **options)
        self._tracker.has_had_quorum = before

    _wrap(patch, Notifier, "hear", hear)


@found_by("rolling_reboot")
def a_voter_stays_fresh_among_older_ones(patch):
    def hear(shipped, self, *args, **options):
        self.state = self.state._replace(is_fresh=False)  # so it writes no mark, and is fresh again
        shipped(self, *args, **options)

    _wrap(patch, Notifier, "hear", hear)


@found_by("a_power_cut_sends_no_separate_message_if_a_service_is_present")
def an_outage_is_told_beside_that_of_a_service(patch):
    _mislead_outage_detector(patch, lambda it: it._replace(work=it.work._replace(services=[])))


@found_by("a_power_cut_is_notified_once_even_if_only_jobs_run")
def the_first_boot_is_an_outage(patch):
    def changes(shipped, self, journal, *rest):
        return shipped(self, [*journal, self.mark], *rest)

    _wrap(patch, OutageDetector, "changes", changes)


@found_by("rebooting_the_only_notifying_voter_is_not_an_outage")
def a_fresh_minority_is_an_outage(patch):
    _mislead_outage_detector(patch, lambda snapshot: snapshot._replace(voters=0))


@found_by("a_power_cut_is_notified_once_even_if_only_jobs_run")
def an_outage_leaves_no_mark(patch):
    _wrap(patch, OutageDetector, "changes", lambda shipped, *args: shipped(*args)[-1:])


@found_by("arrive_together")
def a_message_waits_for_no_further_problem(patch):
    patch.setattr(notifier, "_GATHER_S", 0)


@found_by("delivers_for")
def nobody_helps_a_failing_leader(patch):
    _misread_voters(patch, "claim", is_failing=False)


@found_by("was_down")
def two_voters_send_at_once(patch):
    _misread_voters(patch, "batch", is_sending=False)


@found_by("a_missed_run_that_is_caught_up")
def a_catch_up_gets_no_time(patch):
    patch.setattr(tracker, "MAY_TAKE_S", 0)


@found_by("a_catch_up_that_never_starts")
def a_catch_up_is_awaited_forever(patch):
    patch.setattr(tracker, "MAY_TAKE_S", inf)
