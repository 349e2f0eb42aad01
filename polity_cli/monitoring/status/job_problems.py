"""Determines the state and the problems of scheduled jobs, which are the roles that use slots.

A failed job counts as healthy again only when a run succeeds, not when the next run starts.

A run's `fate` is its outcome.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile

from polity_cli.core.client.explain import recall_command
from polity_cli.core.consensus.slot import is_after
from polity_cli.core.operations.holder_kinds import may_expire
from polity_cli.core.operations.reports import clear_command
from polity_cli.core.wire.report import NodeReport, Origin, options_of
from polity_cli.monitoring.status.jobs_with_services import evaluate_placement, miss_by_service
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.schedules import (
    ReportedSchedule,
    evaluate_schedules,
    evaluate_zones,
    schedules_of,
)
from polity_cli.monitoring.status.work import JobState, Level, Problem, Reported, RoleFacts, ScheduledJob
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.roles.run.slots.runs import (
    MAY_TAKE_S,
    RETRY_ID_ADVICE,
    SlotOutcome,
    SlotRun,
    pause_of,
    slot_time,
)
from polity_cli.system.clock import utc
from polity_cli.system.shell import shell_line, shell_option, shell_word

_FAILED_STATES = JobState.FAILED, JobState.CUT_OFF


def evaluate_job(
    facts: RoleFacts, now_s: float, reports: Mapping[str, NodeReport], *, is_time_known: bool
) -> tuple[ScheduledJob, list[Problem]]:
    """Return a job's row of the status, and its problems. Unless `is_time_known`, no job counts as late."""
    schedules = schedules_of(facts, now_s)
    late = _stuck_problem(facts)
    if late is None and is_time_known:
        late = _late_run_problem(facts, schedules, now_s, reports)
    state, problems = _state_and_problems(facts, schedules, late)
    job = _row(facts, state, schedules, now_s)
    problems += _lost_result_warning(facts)
    problems += _stopped_children_warning(facts)
    problems += evaluate_placement(facts, reports)
    problems += evaluate_schedules(facts, schedules, now_s)
    with_job = [report for report in facts.reported if report.node in job.nodes]
    problems += _ineligible_node_warnings(facts.role, with_job)
    problems += _too_few_nodes(facts, with_job)
    return job, problems


def _state_and_problems(
    facts: RoleFacts, schedules: Sequence[ReportedSchedule], late: Problem | None
) -> tuple[JobState, list[Problem]]:
    """Return the job's state, and the problems that explain it."""
    seat = facts.seats[0]
    failed = list(_failure_problems(facts))
    if seat.tenure.is_paused:  # the pause itself may have interrupted the command
        return JobState.PAUSED, [problem for problem in failed if problem.kind == ProblemKind.FAILED]
    if late is not None:
        is_overrun = late.kind == ProblemKind.OVERRUN
        return (JobState.OVERRUN if is_overrun else JobState.MISSED), [*failed, late]
    state = _state_of(facts, seat.runs[0]) if seat.runs else JobState.UNKNOWN
    unreadable = list(evaluate_zones(facts, schedules))
    if unreadable and state == JobState.DONE:
        return JobState.UNKNOWN, failed + unreadable
    return state, failed + unreadable


def _row(
    facts: RoleFacts, state: JobState, schedules: Sequence[ReportedSchedule], now_s: float
) -> ScheduledJob:
    seat = facts.seats[0]
    newest = schedules[0] if schedules else ReportedSchedule("", "", None)
    last_run = seat.runs[0] if seat.runs else None
    next_slot = None
    if not seat.tenure.is_paused:
        next_slot = min((schedule.times.next for schedule in schedules if schedule.times), default=None)
    return ScheduledJob(
        role=facts.role,
        state=state,
        line=newest.line or None,
        zone=newest.zone or None,
        last=last_run,
        next=next_slot,
        last_success=_last_success(facts, now_s),
        failures=len(_failures_in_a_row(facts)),
        nodes=sorted({report.node for schedule in schedules for report in schedule.nodes}),
    )


# Results of the runs


def _state_of(facts: RoleFacts, run: SlotRun) -> JobState:
    """Return the job state that corresponds to the outcome of a run."""
    if run.fate is SlotOutcome.ENDED:
        return JobState.FAILED if run.exit_code else JobState.DONE
    # If the role is not recorded as a job, a recall may be its normal end. It is the only way to end a tenure
    # from the library's `elect(slot=)`.
    if run.fate is SlotOutcome.CUT_OFF and not facts.use and run.ending.is_withdrawn:
        return JobState.UNKNOWN
    return JobState(run.fate.value)


def _ended_runs(facts: RoleFacts) -> list[SlotRun]:
    """Return the runs that are over, newest first."""
    return [run for run in facts.seats[0].runs if run.fate is not SlotOutcome.RUNNING]


def _failures_in_a_row(facts: RoleFacts) -> list[SlotRun]:
    return list(takewhile(lambda run: _state_of(facts, run) in _FAILED_STATES, _ended_runs(facts)))


def _last_success(facts: RoleFacts, now_s: float) -> str | None:
    """Return when the job last succeeded.

    The voters' logs are short, so the nodes' reports are used as a fallback.
    """
    successes = [run for run in facts.seats[0].runs if run.exit_code == 0]
    if successes and (logged_at := successes[0].ended_at or successes[0].begun_at):
        return utc(logged_at)
    reported = [report.work.succeeded_at for report in facts.reported]
    plausible = [at for at in reported if 0 < at <= now_s + MAY_TAKE_S]
    return utc(max(plausible)) if plausible else None


def _failure_problems(facts: RoleFacts) -> Iterator[Problem]:
    """Yield an error if the latest run that has ended did not succeed."""
    failures = _failures_in_a_row(facts)
    if not failures:
        return
    run = failures[0]
    text = f"{run.title(facts.role)} {run.how_it_ended}"
    if len(failures) > 1:
        text += f"; {len(failures)} attempts in a row have failed"
    kind = ProblemKind.FAILED if run.fate is SlotOutcome.ENDED else ProblemKind.CUT_OFF
    yield Problem(Level.ERROR, kind, facts.role, text, _failure_hint(facts, run))


def _failure_hint(facts: RoleFacts, failure: SlotRun) -> str:
    see_output = _output_hint(facts, failure)
    if not facts.use:
        return see_output
    if failure != facts.seats[0].runs[0]:
        return f"{see_output}. A new attempt is running; this error clears if it succeeds"
    if slot_time(failure.slot) is None:
        return f"{see_output}. {RETRY_ID_ADVICE}"
    return f"{see_output}. To repeat it, {_start_hint(facts, failure.node)}"


def _output_hint(facts: RoleFacts, run: SlotRun) -> str:
    """Return where the output of a run is. polity keeps it only for `polity job add`."""
    if facts.origin == Origin.TIMER:
        # An alert may be read after many later runs, so the command names this one.
        options = ["--failed", "--at", run.slot] if slot_time(run.slot) else ["--failed"]
        return f"`polity job logs {shell_line(options)} {shell_word(facts.role)}` shows its output"
    if facts.origin == Origin.BLOCK or not run.node or slot_time(run.slot) is None:
        return f"see `polity slots {shell_word(facts.role)}`"
    user = next((report.work.user for report in facts.reported if report.node == run.node), "")
    return f"its output is in cron's mail to {user or 'its user'} on {run.node}, unless it was redirected"


def _start_hint(facts: RoleFacts, last_node: str | None) -> str:
    """Return how to start the job now, on `last_node` if that still reports it, or else on another node."""
    role = facts.role
    reports = [report for report in facts.reported if report.work.origin == facts.origin]
    report = min(
        reports,
        key=lambda report: (bool(report.why_unfit or report.is_drained), report.node != last_node),
        default=None,
    )
    where = f"on {report.node}" if report else "on a node that has the job"
    if facts.origin == Origin.TIMER:
        if report and report.work.with_service:
            where = f"on the node that runs {report.work.with_service}"
        return f"run `polity job run {shell_word(role)}` {where}"
    if facts.origin == Origin.BLOCK:
        return "have its program hold the role without a slot"
    # Two jobs may share the role, and the record has the schedule of the one that ran last.
    line = (facts.use and facts.use.line) or (report and report.work.line) or "SCHEDULE"
    dashes = "" if role.startswith("-") else " --"  # `shell_word` already adds "--" before such a name
    user = (report and report.work.user) or "its user"
    return (
        f"run `polity run --rerun {shell_option('--slot', line)} {shell_word(role) + dashes} COMMAND` "
        f"as {user} {where}, with COMMAND and any other options from its cron entry"
    )


def _lost_result_warning(facts: RoleFacts) -> Iterator[Problem]:
    """Warn if the voters do not know how the job's last run ended, since it may have failed."""
    ended = _ended_runs(facts)
    if not facts.use or not ended or ended[0].fate is not SlotOutcome.UNKNOWN:
        return
    text = f"{ended[0].title(facts.role)} may not have finished: the voters no longer have its result"
    hint = "check the job's own output. The next run clears this"
    if slot_time(ended[0].slot) is not None:
        hint += f". To repeat it now, {_start_hint(facts, ended[0].node)}"
    yield Problem(Level.WARNING, ProblemKind.UNKNOWN_RESULT, facts.role, text, hint)


def _stopped_children_warning(facts: RoleFacts) -> Iterator[Problem]:
    """Warn if the last finished run succeeded, but polity had to stop its background processes."""
    ended = _ended_runs(facts)
    if not ended or ended[0].exit_code != 0:
        return
    run = ended[0]
    if not any(report.work.children_ended_in == run.recorded for report in facts.reported):
        return
    text = (
        f"{run.title(facts.role)} left background processes that polity had to stop, "
        "so the job may be incomplete"
    )
    hint = (
        f"in the job's {facts.command}, increase --linger (and --max-runtime, if set), or use --linger 0 if "
        "these processes do not matter"
    )
    if facts.origin == Origin.TIMER and not _is_in_crontab(facts):
        hint = (
            f"`polity job logs {shell_word(facts.role)}` lists the processes. To keep a server running, "
            "start it through systemd"
        )
    yield Problem(Level.WARNING, ProblemKind.CHILDREN_ENDED, facts.role, text, hint)


# Whether the job is on time


def _late_run_problem(
    facts: RoleFacts, schedules: Sequence[ReportedSchedule], now_s: float, reports: Mapping[str, NodeReport]
) -> Problem | None:
    """Return the first reason why a slot that is due has no run."""
    if schedules and (problem := _future_slot_problem(facts, now_s)):
        return problem
    for schedule in schedules:
        if problem := _overrun_problem(facts, schedule) or _missed_run_problem(
            facts, schedule, now_s, reports
        ):
            return problem
    return None


def _future_slot_problem(facts: RoleFacts, now_s: float) -> Problem | None:
    role = facts.role
    used, _ = split_attempt(facts.seats[0].tenure.slot)
    used_at = slot_time(used)
    if used_at is None or used_at <= now_s + 2 * MAY_TAKE_S:
        return None
    text = (
        f"{role} cannot run until after {used}, because a node with a wrong clock already ran it for that "
        "time"
    )
    hint = (
        "first correct the clocks. A job cannot go back in time, so if you cannot wait, set the job up "
        f"under a new name on all nodes and remove {role} with {_retiring_command(facts)}"
    )
    return Problem(Level.ERROR, ProblemKind.FUTURE_SLOT, role, text, hint)


def _stuck_problem(facts: RoleFacts) -> Problem | None:
    seat = facts.seats[0]
    if not seat.runs or (run := seat.runs[0]).fate is not SlotOutcome.RUNNING:
        return None
    if not any((report.node, report.work.stuck_in) == (run.node, run.recorded) for report in facts.reported):
        return None
    text = (
        f"{facts.role} cannot run again, because polity cannot stop a process of its run at {run.slot} on "
        f"{run.node}"
    )
    hint = (
        f"stop the job's processes on {run.node} as root. To let the next run start beside them, run "
        f"`{recall_command(seat.name, seat.tenure)}`"
    )
    return Problem(Level.ERROR, ProblemKind.OVERRUN, facts.role, text, hint)


def _overrun_problem(facts: RoleFacts, schedule: ReportedSchedule) -> Problem | None:
    runs = facts.seats[0].runs
    if schedule.times is None or not runs or runs[0].fate is not SlotOutcome.RUNNING:
        return None
    run = runs[0]
    latest = schedule.times.latest
    if not is_after(latest, run.slot) or not schedule.expects(latest, facts):
        return None
    text = f"{run.title(facts.role)} is still running, although its next run ({latest}) is due"
    recall = recall_command(facts.seats[0].name, facts.seats[0].tenure)
    hint = f"check the job on {run.node}. If it is hanging, stop it with `{recall}`"
    if facts.origin != Origin.TIMER:  # only an added job reports its options
        hint += f", and check the time limit in its {facts.command}"
    elif not any("--max-runtime" in options_of(report.work) for report in facts.reported):
        hint += f". To set a time limit, add --max-runtime to its {facts.command}"
    return Problem(Level.ERROR, ProblemKind.OVERRUN, facts.role, text, hint)


def _missed_run_problem(
    facts: RoleFacts, schedule: ReportedSchedule, now_s: float, reports: Mapping[str, NodeReport]
) -> Problem | None:
    if schedule.times is None:
        return None
    seat = facts.seats[0]
    due = schedule.times.due
    if not is_after(due, seat.tenure.slot) or not schedule.expects(due, facts) or pause_of(due, seat.log):
        return None
    text = f"{facts.role} did not run at {due} (schedule '{schedule.line}')"
    if seat.tenure.slot:
        text += f"; it last ran for {seat.tenure.slot}"
    miss = miss_by_service(facts, schedule, reports, now_s - time_of(due).timestamp())
    if miss is not None and seat.tenure.is_vacant:
        return Problem(Level.ERROR, ProblemKind.MISSED, facts.role, f"{text}; {miss.cause}", miss.hint)
    return Problem(Level.ERROR, ProblemKind.MISSED, facts.role, text, _missed_hint(facts))


def _missed_hint(facts: RoleFacts) -> str:
    seat = facts.seats[0]
    if may_expire(seat.tenure) and not seat.idle:
        return f"another command uses the job's name on {seat.tenure.holder}"
    if not seat.tenure.is_vacant:
        recall = recall_command(seat.name, seat.tenure)
        return (
            f"the job is still assigned to {seat.tenure.holder}. If it is not running there, run `{recall}`"
        )
    has_timer = facts.origin == Origin.TIMER and not _is_in_crontab(facts)
    where = "`journalctl -u 'polity-job*'` on its nodes" if has_timer else "the crontabs and cron's mail"
    start = _start_hint(facts, seat.runs[0].node if seat.runs else None)
    return f"check {where}. To run it now, {start}. To remove the job, use {_retiring_command(facts)}"


def _is_in_crontab(facts: RoleFacts) -> bool:
    """Return whether cron starts the job on some node. A systemd timer reports no user."""
    return any(report.work.user for report in facts.reported)


def _retiring_command(facts: RoleFacts) -> str:
    command = "job remove" if facts.origin == Origin.TIMER else "forget"
    return f"`polity {command} {shell_word(facts.role)}`"


# Whether enough nodes can run the job


def _ineligible_node_warnings(role: str, with_job: Sequence[Reported]) -> Iterator[Problem]:
    for report in with_job:
        if report.work.failure:
            node = report.node
            text = f"{node} cannot run {role}: {report.work.failure}"
            hint = (
                f"run `polity doctor` on {node}. If this warning remains after you fix the cause, run "
                f"`{clear_command(role, node)}`"
            )
            yield Problem(Level.WARNING, ProblemKind.UNFIT, role, text, hint, node)


def _too_few_nodes(facts: RoleFacts, with_job: Sequence[Reported]) -> Iterator[Problem]:
    """Warn if a job from `polity job add` has fewer than two eligible nodes.

    Entries with `polity run --slot` are not checked, because a node reports one only after it has run.
    """
    if facts.origin != Origin.TIMER or facts.may_be_elsewhere:
        return
    eligible = [report.node for report in with_job if not report.why_unfit and not report.is_drained]
    if len(eligible) >= 2:
        return
    text = f"no node can run {facts.role}"
    if eligible:
        text = f"only {eligible[0]} can run {facts.role}, so the job stops if that node fails"
    hint = "repair or undrain its other nodes, or run the same `polity job add` on another node"
    yield Problem(Level.WARNING, ProblemKind.ONE_NODE, facts.role, text, hint)
