"""Defines `polity run`, which runs a command while holding a role, and validates its options."""

import signal
from collections.abc import Container, Iterable
from math import inf
from typing import override

import click
from click.core import ParameterSource

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import (
    Command,
    Options,
    Seconds,
    SecondsRange,
    above_zero,
    expand_home_option,
    max_option,
    reason_option,
    seconds_option,
    whole_seconds,
    with_options,
)
from polity_cli.cli.common.quoted_command import suggesting_shell
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs import report as run_report
from polity_cli.cli.runs.lock_habits import equivalent_run
from polity_cli.cli.runs.option_groups import (
    HealthOptions,
    LeaseOptions,
    ProcessOptions,
    ResultOptions,
    RoleOptions,
    SlotOptions,
    grouped,
)
from polity_cli.cli.runs.options import health_of, health_options
from polity_cli.core.consensus.slot import check_slot
from polity_cli.errors import BadInput
from polity_cli.preload import preload
from polity_cli.roles.run.process.privileges import changes_user, renounce
from polity_cli.roles.run.process.terminal import reserve_terminal_signals
from polity_cli.roles.run.slots.attempts import MAX_JOB_RETRIES, check_id_for_attempts
from polity_cli.roles.run.slots.cron import slot_of
from polity_cli.roles.run.spec import LINGER_S, RETRY_DELAY_S, Bounds, CommandSpec, RunSpec, Slot

HEADINGS = {
    "Waiting": ("--wait", "--wait-for", "--timeout", "--max", "--conflict-exit-code"),
    "Failover": ("--service", "--lease", "--take-over", "--check", "--grace"),
    "Scheduled jobs": ("--slot", "--slot-id", "--retries", "--retry-delay", "--rerun", "--start-within"),
    "Stopping CMD": ("--max-runtime", "--stop-signal", "--kill-grace", "--no-new-privileges"),
    "After CMD exits": ("--keep", "--keep-on-failure", "--leave-running", "--linger"),
    "Health checks": (
        "--health-cmd",
        "--health-interval",
        "--health-timeout",
        "--health-retries",
        "--health-start-period",
    ),
    "Reporting": ("--reason", "--report", "--verbose"),
    "Common options": ("--rpc-addr", "--rpc-auth-file", "--state-dir", "--namespace", "--config", "--help"),
}
"""The sections of `polity run --help`, with their options."""


class RunCommand(Command):
    """A command that passes the arguments of CMD through unchanged, including its options and any `--`."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, _insert_separator(args, self.get_params(ctx)))


class LockCommand(RunCommand):
    """`polity run`, which groups its options, and answers those of other lock tools with its equivalent."""

    @override
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        options = {name: option for option in self.get_params(ctx) for name in option.opts}
        for heading, names in HEADINGS.items():
            rows = [options[name].get_help_record(ctx) for name in names]
            with formatter.section(heading):
                formatter.write_dl([row for row in rows if row is not None])

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, list(args))  # click consumes the list
        except click.NoSuchOption:
            line = equivalent_run(self, args)
            if line is None:
                raise
            raise BadInput(
                "`polity run` does not accept the options of flock or consul lock",
                hint=f"use `{line}`. polity waits for a busy lock only with --wait or --wait-for",
            ) from None


def _insert_separator(args: list[str], params: Iterable[click.Parameter]) -> list[str]:
    """Insert `--` before CMD if it is missing. CMD starts at the second word that is not an option."""
    with_value = {
        name
        for param in params
        if isinstance(param, click.Option) and not param.is_flag
        for name in param.opts
    }
    index = 0
    positional = 0
    while index < len(args) and args[index] != "--":
        if not args[index].startswith("-") or args[index] == "-":
            positional += 1
            if positional == 2:
                return [*args[:index], "--", *args[index:]]
        index += 2 if args[index] in with_value else 1
    return args


def _signal(_: click.Context, __: click.Parameter, name: str) -> int:
    """Return the number of a signal that is given as INT, SIGINT or 2."""
    try:
        word = name.upper().removeprefix("SIG")
        number = signal.Signals(int(word)) if word.isdecimal() else signal.Signals[f"SIG{word}"]
    except KeyError, ValueError:
        raise click.BadParameter(f"{name!r} is not a signal: use a name such as TERM, INT or QUIT") from None
    if number in (signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU, signal.SIGCONT):
        raise click.BadParameter(
            f"{number.name} does not terminate a command: use a signal such as TERM, INT or QUIT"
        )
    return number


def _check_duration(ctx: click.Context, param: click.Parameter, value: float | None) -> float | None:
    return None if value is None else above_zero(ctx, param, value)


@click.command(
    cls=LockCommand,
    short_help="Run a command on only one node at a time.",
    exits=(2, 3, 5, 6, 7, 8, 121, 122, 123, 124, 125, 126, 127, 130),
    meanings={
        0: "CMD succeeded. If CMD fails, polity exits with CMD's code",
        3: (
            "CMD did not start: ROLE is held or paused, the scheduled run has already happened, or this "
            "node is drained or not eligible"
        ),
    },
    example="polity run backup --slot '0 3 * * *' -- run-backup",
)
@click.argument("role")
@click.argument("argv", metavar="CMD...", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--service",
    is_flag=True,
    help="CMD is a server, which should always run on some node. Implies --wait. A drain or a pause stops it "
    "instead of waiting for it, and `polity status` reports when it is down.",
)
@click.option("--keep", is_flag=True, help="Keep ROLE after CMD exits.")
@click.option(
    "--keep-on-failure",
    is_flag=True,
    help="Release ROLE only if CMD exits by itself with status 0. After any other ending, even a crash of "
    "this node, ROLE is halted: this node keeps it until a repetition succeeds.",
)
@max_option
@click.option(
    "--conflict-exit-code",
    type=click.IntRange(0, 255),
    metavar="CODE",
    default=3,
    show_default=True,
    help="Replace polity's status 3 with CODE. With 0, print nothing, unless the holder is gone or no "
    "node completes the scheduled run; with --retries, those cases keep status 3. Without --retries, a "
    "--slot-id that sorts too early is also reported.",
)
@click.option(
    "--report",
    callback=expand_home_option,
    metavar="FILE",
    help="Write the result to FILE, as one JSON object.",
)
@click.option(
    "--slot",
    "line",
    metavar="'CRON LINE'",
    help="Run CMD only once in the cluster for the latest time in this cron schedule, such as '0 3 * * *'. "
    "Each scheduled time is called a slot.",
)
@click.option(
    "--slot-id",
    metavar="ID",
    help="Like --slot, but with your own ID, such as 2026-11-24. Each ID must sort after the previous one.",
)
@click.option(
    "--retries",
    type=click.IntRange(0, MAX_JOB_RETRIES),
    metavar="N",
    default=0,
    show_default=True,
    help="With a slot: if CMD fails or its node dies, retry up to N times, preferably on other nodes.",
)
@click.option(
    "--retry-delay",
    type=SecondsRange(0, 86_400),
    metavar="DURATION",
    default=int(RETRY_DELAY_S),
    show_default=True,
    help="How long to wait after a failure before the next attempt.",
)
@click.option(
    "--rerun",
    is_flag=True,
    help="With a slot: make another attempt now, unless the latest one succeeded or is still running.",
)
@click.option(
    "--start-within",
    type=Seconds(),
    metavar="DURATION",
    callback=_check_duration,
    help="With --slot: do not start an attempt more than this long after the scheduled time, for example 2h.",
)
@click.option(
    "--wait-for",
    type=Seconds(),
    metavar="DURATION",
    callback=_check_duration,
    help="Like --wait, but give up after this time, such as 90 or 10m.",
)
@click.option(
    "--lease",
    type=SecondsRange(1, 86_400),
    metavar="SECONDS",
    callback=whole_seconds,
    help="How soon another node may take over if this node dies. Sets --check, --grace and --kill-grace. A "
    "lease below 10 seconds requires `polity agent` on the nodes [default: 51].",
)
@click.option(
    "--take-over/--no-take-over",
    default=None,
    help="Take ROLE over from a holder whose lease has expired. With --no-take-over, this command does not, "
    "and its own lock stays with a dead node, so that someone can inspect the task [default: on].",
)
@click.option(
    "--stop-signal",
    metavar="SIGNAL",
    default="TERM",
    show_default=True,
    callback=_signal,
    help="The signal that asks CMD to stop.",
)
@seconds_option("--check", 5.0, "How often to renew the lease and confirm that this node still holds ROLE.")
@seconds_option("--grace", 30.0, "How long CMD may keep running without a confirmation from a quorum.")
@seconds_option("--kill-grace", 10.0, "How long to wait after the stop signal before sending SIGKILL.")
@click.option(
    "--max-runtime",
    type=Seconds(),
    metavar="DURATION",
    callback=_check_duration,
    help="Stop CMD after this time, such as 2h, and exit with status 124.",
)
@click.option(
    "--linger",
    type=SecondsRange(0, 86_400),
    metavar="DURATION",
    default=int(LINGER_S),
    show_default=True,
    help="How long background processes may keep running after CMD exits. If polity has to stop one that is "
    "not a daemon, it exits with status 121 instead of 0. With 0, it does not wait, and the status is "
    "unchanged. Not for services.",
)
@click.option(
    "--leave-running",
    is_flag=True,
    help="If CMD exits by itself, leave all its background processes running without ROLE, not only daemons. "
    "If it is interrupted, still leave its daemons. Not for services, or with --slot, --retries or --linger.",
)
@health_options("CMD", "and exit with status 123")
@click.option(
    "--no-new-privileges",
    is_flag=True,
    help="Prevent CMD from gaining privileges, for example with sudo, so that polity can always stop it. "
    "Has no effect for root.",
)
@reason_option
@with_options(
    wait="Wait as a standby until this node acquires ROLE. --timeout then applies to each election.",
    has_json=False,
)
@grouped(
    holding=RoleOptions,
    slots=SlotOptions,
    timing=LeaseOptions,
    process=ProcessOptions,
    health=HealthOptions,
    result=ResultOptions,
)
def run(
    role: str,
    argv: tuple[str, ...],
    holding: RoleOptions,
    slots: SlotOptions,
    timing: LeaseOptions,
    process: ProcessOptions,
    health: HealthOptions,
    result: ResultOptions,
    options: Options,
) -> int:
    """Acquire ROLE, run CMD, and release ROLE when CMD exits. Run the same command on each node.

    \b
    As a distributed lock, so that CMD never runs on two nodes at once:
      polity run reindex -- run-reindex
    As a service that fails over to a standby if its node dies:
      polity run web --service --lease 3 -- run-web
    In a crontab, so that only one node runs CMD at each scheduled time:
      polity run backup --slot '0 3 * * *' -- run-backup

    CMD must stay in the foreground. polity forwards signals to it, and sets the environment variables
    POLITY_ROLE, POLITY_NODE, POLITY_TERM and POLITY_SEAT. With a slot, it also sets POLITY_SLOT and
    POLITY_ATTEMPT.

    If this node loses ROLE or the quorum, CMD and its child processes are stopped before another node starts,
    even if polity itself is killed. Unless polity runs as root, it cannot stop other users' processes, such
    as those that CMD starts with sudo. So if CMD begins with sudo, su or doas, a lock fails over only with
    --take-over or --lease.

    The settings `only_if` and `priority` in this node's [roles.ROLE] table apply. The command never takes
    over a role that another node holds through `polity elect`, --keep or --keep-on-failure. It does take over
    a role that this node has kept. If this node was elected, a service or --keep takes the role over, but a
    lock or a job refuses to start, because it would release the role afterwards.
    """
    reserve_terminal_signals()
    preload()
    given = given_options(click.get_current_context())
    with run_report.report_start_failure(result.report, role):
        terminal.log_to_terminal()
        bounds = Bounds(timing.check, timing.grace, timing.kill_grace)
        if timing.lease is not None:
            check_lease_alone(given)
            bounds = Bounds.of_lease(timing.lease)
        keep_option = _keep_option(holding)
        slot = _slot(slots.line, slots.slot_id, keep_option)
        health_check = health_of(*health)
        background_option = _background_option(process)
        spec = RunSpec(
            role,
            _command(argv, options, process, is_service=holding.service),
            bounds,
            slot,
            reason=holding.reason,
            timeout_s=options.timeout,
            wait=options.wait or holding.service or holding.wait_for is not None,
            keep=keep_option is not None,
            releases_on_success=holding.keep_on_failure,
            wait_for_s=holding.wait_for or inf,
            takes_over=holding.take_over is not False,
            takes_over_by_default=holding.take_over is None and not (slot or timing.lease),
            forbids_take_over=holding.take_over is False,
            health=health_check,
            max_runtime_s=process.max_runtime or inf,
            seats=holding.seats,
            is_service=holding.service,
        )
        if holding.service and (option := "a slot" if slot else keep_option or background_option):
            raise _not_for_a_service(option)
        if process.leave_running:
            _check_leave_running(spec, slots.retries)
        check_retry_delay(given, slots.retries)
        spec = _with_attempts(spec, slots.retries, slots.retry_delay, slots.rerun, slots.start_within)
        with suggesting_shell(argv):
            run_command.check(spec, options)
        if process.no_new_privileges:
            renounce(argv[0])
    terminal.never_wait_for_stderr()
    return run_command.execute(
        spec, options, conflict_exit_code=result.conflict_exit_code, report=result.report
    )


def check_lease_alone(given: Container[str]) -> None:
    """Raise BadInput if the `given` options include one that --lease sets."""
    for name in ("check", "grace", "kill_grace"):
        if name in given:
            raise BadInput(
                f"--lease and --{name.replace('_', '-')} cannot be used together",
                hint="use --lease alone, or --take-over with --check, --grace and --kill-grace",
            )


def check_retry_delay(given: Container[str], retries: int) -> None:
    """Raise BadInput if the `given` options include a --retry-delay that has no effect."""
    if "retry_delay" in given and not retries:
        raise BadInput("--retry-delay has no effect without --retries", hint="add --retries N, such as 2")


def given_options(context: click.Context) -> set[str]:
    """Return the names of the parameters that the user has given."""
    return {
        name for name in context.params if context.get_parameter_source(name) is not ParameterSource.DEFAULT
    }


def _with_attempts(
    spec: RunSpec, retries: int, delay_s: float, rerun: bool, within_s: float | None
) -> RunSpec:
    """Return the job with its retry, rerun and start time options applied. Raises BadInput."""
    slot = spec.slot
    if within_s is not None and not (slot and slot.line):
        raise BadInput(
            "--start-within needs --slot",
            hint="add --slot with the job's cron schedule; the limit is measured from each scheduled time",
        )
    if retries or rerun:
        _check_attempts(slot, "--rerun" if rerun else "--retries")
    if not slot:
        return spec
    if rerun:  # the user has added --rerun to the job's usual command
        return spec._replace(slot=slot._replace(is_rerun=True))
    if retries and not spec.takes_over:
        raise BadInput(
            "--retries and --no-take-over cannot be used together",
            hint="omit one of them: a retry must be able to take the role over from a node that has died",
        )
    slot = slot._replace(retries=retries, retry_delay_s=delay_s, start_within_s=within_s or inf)
    return spec._replace(slot=slot)


def _check_attempts(slot: Slot | None, option: str) -> None:
    """Raise BadInput unless there is a slot that can have several attempts."""
    if not slot:
        raise BadInput(
            f"{option} needs --slot or --slot-id",
            hint="only scheduled runs can be retried. To keep a service running, use --service",
        )
    if not slot.line:
        check_id_for_attempts(slot.name, option)


def _command(
    argv: tuple[str, ...], options: Options, process: ProcessOptions, *, is_service: bool
) -> CommandSpec:
    """Return the command. For a service, waiting for background processes would delay a failover."""
    return CommandSpec(
        argv,
        options.location.args(),
        process.stop_signal,
        linger_s=0.0 if is_service or process.leave_running else process.linger,
        leaves_running=process.leave_running,
        changes_user=changes_user(argv[0]),
    )


def _background_option(process: ProcessOptions) -> str | None:
    """Return the option that was given for background processes, if any. Raises BadInput for both."""
    if click.get_current_context().get_parameter_source("linger") is ParameterSource.DEFAULT:
        return "--leave-running" if process.leave_running else None
    if process.leave_running:
        raise BadInput(
            "--leave-running and --linger cannot be used together",
            hint="use --leave-running for a server that should keep running, or --linger for background "
            "processes that need time to finish",
        )
    return "--linger"


def _not_for_a_service(option: str) -> BadInput:
    return BadInput(
        f"--service cannot be used with {option}, which is meant for a command that finishes",
        hint=f"for a server, omit {option} and run CMD in the foreground. For a task, use --wait instead "
        "of --service",
    )


def _check_leave_running(spec: RunSpec, retries: int) -> None:
    """Raise BadInput if the command would automatically start again while its processes are running."""
    if spec.slot and spec.slot.line:
        raise BadInput(
            "--leave-running cannot be used with --slot",
            hint="use --linger DURATION to give a job's background processes time to finish",
        )
    if retries:
        raise BadInput(
            "--leave-running cannot be used with --retries, because the processes of a failed attempt would "
            "keep running during the next one",
            hint="omit --retries, and retry within CMD if necessary",
        )


def _keep_option(holding: RoleOptions) -> str | None:
    """Return the name of the option with which the node keeps the role, if any. Raises BadInput."""
    if holding.keep and holding.keep_on_failure:
        raise BadInput(
            "--keep and --keep-on-failure cannot be used together",
            hint="omit --keep if polity should release the role after a success",
        )
    if holding.keep_on_failure:
        return "--keep-on-failure"
    return "--keep" if holding.keep else None


def _slot(line: str | None, slot_id: str | None, keep_option: str | None) -> Slot | None:
    """Return the slot that these options ask for, if any. Raises BadInput."""
    if line is None and slot_id is None:
        return None
    if keep_option or None not in (line, slot_id):
        raise BadInput(
            f"--slot, --slot-id and {keep_option or '--keep'} cannot be used together",
            hint="choose one: a scheduled run has either a cron schedule or an ID, and always releases its "
            "role",
        )
    if slot_id is not None:
        return Slot(check_slot(slot_id))

    assert line is not None
    return Slot(slot_of(line), line)
