"""Implements `polity guard`, which enforces terms as fencing tokens."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, Seconds, expand_home_option
from polity_cli.cli.common.quoted_command import suggesting_shell
from polity_cli.cli.common.terminal import say, status_line
from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.errors import GuardBusy, TermRefused
from polity_cli.preload import preload
from polity_cli.roles.guard import guard as guard_module
from polity_cli.roles.guard import state_file
from polity_cli.roles.guard.state_file import GuardState

DEFAULT_WAIT_S = 60.0


def _check_wait(_: click.Context, __: click.Parameter, value: float) -> float:
    if not 0 <= value < 1e6:
        raise click.BadParameter("must be a number of seconds, such as 60, or 0 for no waiting")
    return value


@click.command(
    cls=Command,
    short_help="Protect a resource from the commands of former holders.",
    exits=(2, 3, 5, 8, 125, 126, 127, 130),
    meanings={
        0: "the term was accepted; with CMD, polity exits with CMD's exit code",
        3: "refused: the guard has seen a higher term (see --conflict-exit-code)",
        5: "busy: another command is still running; nothing was started, so it is safe to retry",
        8: "the state file is damaged, was not written by the guard, or cannot be written",
        125: "CMD cannot be started: not enough memory or processes",
        126: "CMD cannot be started: not executable",
        127: "CMD cannot be started: not found",
        130: "interrupted (128 + N if signal N killed CMD)",
    },
    example="polity guard --state /var/lib/backup.term --role backup --term 7 -- cp -a /data/. /backup/",
    context_settings={"allow_interspersed_args": False},
)
@click.option(
    "--state",
    callback=expand_home_option,
    metavar="FILE",
    required=True,
    help="The file that stores the highest term.",
)
@click.option(
    "--term",
    metavar="N",
    type=click.IntRange(1, MAX_TERM),
    envvar="POLITY_TERM",
    help="The caller's term [default: the variable POLITY_TERM].",
)
@click.option(
    "--role",
    metavar="ROLE",
    envvar="POLITY_ROLE",
    help="The role that FILE guards; any other role is a usage error [default: the variable POLITY_ROLE].",
)
@click.option(
    "--wait",
    "wait_s",
    metavar="SECONDS",
    type=Seconds(),
    default=DEFAULT_WAIT_S,
    show_default=True,
    callback=_check_wait,
    help="How long to wait for a command that is still running.",
)
@click.option(
    "--conflict-exit-code",
    metavar="CODE",
    type=click.IntRange(1, 255),
    default=3,
    show_default=True,
    help="Exit with CODE if the term is refused. Useful if CMD itself can exit with status 3.",
)
@click.option("--show", is_flag=True, help="Only print the content of FILE.")
@click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON object on stdout. Cannot be used with CMD."
)
@click.argument("command", metavar="[-- CMD...]", nargs=-1, type=click.UNPROCESSED)
@click.pass_context
def guard(
    ctx: click.Context,
    state: str,
    term: int | None,
    role: str | None,
    wait_s: float,
    conflict_exit_code: int,
    show: bool,
    as_json: bool,
    command: tuple[str, ...],
) -> int:
    """Run CMD only if no higher term has been seen, so that a former leader cannot modify a resource.

    A role's term increases whenever its holder changes, so it works as a fencing token. Run the guard on the
    host that has the resource. That host needs no Serf agent, and does not have to be in the cluster.

    FILE stores the highest term seen so far. A lower term is refused with exit status 3. Otherwise the guard
    records the term, waits up to --wait for any other guarded command to finish, and starts CMD. Two commands
    therefore never run at once, and once a command has started, no command with a lower term starts. Without
    CMD, the guard checks and records the term, and waits only for a command with a lower term.

    Do not edit or delete FILE, FILE.lock or FILE.running.
    """
    if show:
        given = [name for name in ("term", "role") if _is_on_command_line(ctx, name)]
        if given or command:
            what = "CMD" if command else f"--{given[0]}"
            raise click.UsageError(f"--show and {what} cannot be used together", ctx=ctx)
    elif term is None:
        raise click.UsageError("specify --term, or set POLITY_TERM", ctx=ctx)
    if not state:
        raise click.UsageError("--state is empty", ctx=ctx)
    if command and as_json:
        raise click.UsageError(
            "--json and CMD cannot be used together, because CMD writes to stdout", ctx=ctx
        )
    with open_invocation("guard", Options(as_json=as_json)) as invocation:
        if show or term is None:
            return invocation.report(_show(state))
        status_line.stop()  # CMD may use the terminal, and `on_wait` reports a wait for the lock
        try:
            if command:
                preload()
                with suggesting_shell(command):
                    return guard_module.run(state, term, role, command, wait_s=wait_s, on_wait=say)
            answer = _check(state, term, role, wait_s)
        except TermRefused as error:
            error.exit_code = conflict_exit_code
            answer = Answer(_result("refused", state, term), error=error)
        return invocation.report(answer)


def _is_on_command_line(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE


def _show(path: str) -> Answer:
    state = state_file.read(path)
    running = guard_module.running(path)
    if state is None:
        text = f"{path}: no term seen yet"
    else:
        text = f"{path}: {_role_prefix(state)}term {state.term} is the highest seen"
    if running is not None:
        text += f"; {running} is running"
    return Answer(_result("shown", path, None), text)


def _check(path: str, term: int, role: str | None, wait_s: float) -> Answer:
    try:
        before, now = guard_module.check(path, term, role, wait_s=wait_s, on_wait=say)
    except GuardBusy as error:
        return Answer(_result("busy", path, term), error=error)
    if before is not None and before.term == term:
        return Answer(_result("known", path, term), f"{_role_prefix(now)}term {term} is the highest seen")
    was = "no term" if before is None else f"term {before.term}"
    return Answer(
        _result("recorded", path, term), f"{_role_prefix(now)}term {term} is recorded; {was} before"
    )


def _role_prefix(state: GuardState) -> str:
    return "" if state.role is None else f"{state.role}, "


def _result(outcome: str, path: str, given: int | None) -> dict[str, object]:
    """Return the JSON object: the outcome, the term that was given, and the guard's current state."""
    state = state_file.read(path)
    running = guard_module.running(path)
    return {
        "outcome": outcome,
        "state": path,
        "given": given,
        "term": None if state is None else state.term,
        "role": None if state is None else state.role,
        "running": None if running is None else running.term,
    }
