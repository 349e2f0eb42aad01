"""Runs the command line of `polity`. Each command returns an exit code, and `main` exits with it."""

import gc
import os
import signal
import sys
import traceback
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import NoReturn

from polity_cli.system.collector import collector_paused
lazy from polity_cli.system.proxy import fork_runner

with collector_paused():
    import click

    from polity_cli.cli.common import terminal
    from polity_cli.cli.common.answer import failure, report
    from polity_cli.cli.common.interruption import reraise_dropped_interruptions, stop_timer
    from polity_cli.cli.group import COMMANDS, cli
    from polity_cli.cli.guesses import typography_hint
    from polity_cli.errors import BadInput, PolityError, Unfit
    from polity_cli.system.process_exit import foreground_group, process_exit
    from polity_cli.system.shortage import shortage
    from polity_cli.system.signals import handle_stop_signals, wake_main_thread_on_signals

_NOT_FOUND = 127
_LINUX_COMMANDS = ("agent", "demo", "init", "job", "join", "protect", "run", "service", "upgrade")
"""These start or supervise processes, so they are refused before they can fail halfway."""


def main() -> NoReturn:
    """Run the command line in `sys.argv`, and exit with one of the documented exit codes."""
    # Some commands import more as they run. A still higher threshold would let a service grow.
    gc.set_threshold(10_000)
    # Escape the characters of a name that the locale cannot encode, instead of failing.
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    _restore_locale_variable()
    process_exit.note_start()
    reraise_dropped_interruptions()
    try:
        code = _run_command()
    except MemoryError, OSError, ImportError:  # too few resources even to print the first error
        if sys.stderr is not None:
            os.write(2, b"polity: not enough memory, or too many open files\n")
        code = Unfit.exit_code
    # While stderr is blocked, a signal cuts the wait short but does not change the exit code.
    stop_timer()
    terminal.status_line.stop()
    handle_stop_signals(partial(_exit_on_signal, code))
    terminal.flush()
    # The interpreter's cleanup takes longer than an election, and waits for threads that may hang.
    process_exit.exit(code)


def _exit_on_signal(code: int, number: int, _: object) -> NoReturn:
    process_exit.note_signal(number)
    process_exit.exit(code)


def _run_command() -> int:
    """Run the command that `sys.argv` names, and return its exit code."""
    # The arguments after `--` belong to the command that `run` or `guard` starts.
    args = list(takewhile(lambda arg: arg != "--", sys.argv[1:]))
    command = _command_in(args)
    try:
        is_help = not {"-h", "--help", "help"}.isdisjoint(args)
        if command in _LINUX_COMMANDS and not is_help and (unsupported := _platform_error(command)):
            return _report_error(unsupported, args)
        if command == "run" and sys.platform == "linux" and foreground_group() is not None:
            fork_runner()  # before the command's imports, which keeps the proxy small
        wake_main_thread_on_signals()
        if command is not None:
            with collector_paused():
                cli.get_command(click.Context(cli), command)
        return cli.main(prog_name="polity", standalone_mode=False) or 0
    except SystemExit as stop:
        # Click exits after shell completion, which has no arguments, and with status 1 after any broken pipe.
        # That is harmless for a help page, but an interrupted command must not report success.
        if stop.code and args and {"-h", "--help"}.isdisjoint(args):
            return _report_error(BrokenPipeError("Broken pipe"), args)
        return 0
    except BaseException as error:  # noqa: BLE001 - every error has an exit code
        return _report_error(error, args)


def _platform_error(command: str | None) -> Unfit | None:
    """Return the error for running a command on this system, or None on Linux."""
    system: str = sys.platform
    if system == "linux":
        return None
    subject = f"`polity {command}`" if command else "polity"
    return Unfit(
        f"{subject} needs Linux, but this system is {'macOS' if system == 'darwin' else system}",
        hint="run Serf and polity in a Linux virtual machine or container",
    )


def _command_in(args: list[str]) -> str | None:
    return next((arg for arg in args if arg in COMMANDS), None)


def _with_subcommand(command: str, args: list[str]) -> str:
    """Return the name that the command has in JSON, such as "voters add"."""
    context = click.Context(cli)
    group = cli.get_command(context, command)
    word = next((arg for arg in args[args.index(command) + 1 :] if not arg.startswith("-")), None)
    if isinstance(group, click.Group) and word in group.list_commands(context):
        return f"{command} {word}"
    return command


def _report_error(error: BaseException, args: list[str]) -> int:
    """Print an error that no command handled (bad input, an early Ctrl-C, a bug); return its exit code."""
    as_json = "--json" in args
    command = _command_in(args)
    code = None
    match error:
        case click.ClickException():
            page = "polity" if command is None else f"polity {command}"
            if isinstance(error, click.UsageError) and error.ctx is not None:
                page = error.ctx.command_path
            problem: PolityError = BadInput(error.format_message(), hint=f"see `{page} --help`")
        case PolityError():
            problem = error
        case click.Abort() | KeyboardInterrupt():
            problem = PolityError("interrupted")
            code = 130
            process_exit.note_signal(signal.SIGINT)
        case _:
            if os.environ.get("POLITY_DEBUG"):
                traceback.print_exception(error)
            known_cause = shortage(error) or _platform_error(command)
            problem = known_cause or PolityError(
                f"internal error: {' '.join(f'{type(error).__name__}: {error}'.split())}",
                hint="this is a bug in polity. Run the command again with POLITY_DEBUG=1, and report the "
                "output",
            )
    if problem.exit_code in (BadInput.exit_code, _NOT_FOUND):
        problem.hint = typography_hint(args) or problem.hint
    if as_json and command and isinstance(problem, BadInput):
        command = _with_subcommand(command, args)
    return report(failure(command, problem), as_json=as_json, code=code)


def _restore_locale_variable() -> None:
    """Give LC_CTYPE the value with which the process has started, so that child processes inherit that.

    Python sets LC_CTYPE to UTF-8 when it starts in the C locale, as under cron (PEP 538). Programs such as
    sed would then fail on bytes that are not valid UTF-8.
    """
    if "LC_CTYPE" in os.environ:
        with suppress(OSError), open("/proc/self/environ", "rb") as original:  # some containers have no /proc
            _, is_set, rest = (b"\0" + original.read()).partition(b"\0LC_CTYPE=")
            if is_set:
                os.environb[b"LC_CTYPE"] = rest.partition(b"\0")[0]
            else:
                del os.environ["LC_CTYPE"]
