"""Entry point of the command `polity`.

Start-up time is part of every election from a shell, so each module imports only what it needs, when it needs
it. Importing click alone takes 30 ms.
"""

import gc
import os
import sys
from typing import NoReturn

_NOT_FOUND = 127


def main() -> NoReturn:
    """Run the command line in `sys.argv` and end the process with one of the documented exit codes."""
    # Imports create tens of thousands of objects that all stay. Searching them for garbage takes 5 ms.
    gc.set_threshold(100_000)
    # A name that the locale cannot encode is escaped, not an error.
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    _forget_coerced_locale()
    from polity_cli.cli.terminal import exit_now, print_version

    if sys.argv[1:] == ["--version"]:
        print_version()
    try:
        if sys.argv[1:] == ["agent"]:  # without click, which would take 5 MB for as long as the agent runs
            from polity_cli.agent import serve
            from polity_cli.config.settings import load

            serve(load())
            exit_now(0)
        if sys.argv[1:2] in (["elect"], ["recall"], ["who"]):
            from polity_cli.cli import plain

            plain.run(*sys.argv[1:])
        if sys.argv[1:2] == ["run"] and sys.argv[3:4] == ["--"] and not sys.argv[2].startswith("-"):
            from polity_cli.cli import run_command

            run_command.run(sys.argv[2], sys.argv[4:])
        from polity_cli.cli.group import cli

        # A command ends the process by itself. Only help pages return.
        cli.main(prog_name="polity", standalone_mode=False)
    except SystemExit:
        # Click raises this when the reader closes stdout in the middle of a help page.
        sys.stderr = None
    except BaseException as error:  # noqa: BLE001 - every error has its exit code
        try:
            _fail(error)
        except (MemoryError, OSError, ImportError):  # not even the code that prints errors can be loaded
            if sys.stderr is not None:
                os.write(2, b"polity: not enough memory, or too many open files\n")
            os._exit(8)
    exit_now(0)


def _forget_coerced_locale() -> None:
    """Keep the locale that Python sets for itself from the commands that polity starts.

    In the C locale, as under cron, Python sets LC_CTYPE (PEP 538). With that, sed and the like stop at bytes
    that are not UTF-8.
    """
    if "LC_CTYPE" in os.environ:
        try:
            with open("/proc/self/environ", "rb") as file:
                given = file.read()
        except OSError:  # some containers have no /proc
            return
        if b"\0LC_CTYPE=" not in b"\0" + given:
            del os.environ["LC_CTYPE"]


def _fail(error: BaseException) -> NoReturn:
    """Print an error that no command handled (wrong usage, an early Ctrl-C or a bug), and end the process."""
    import click

    from polity_cli.cli.command import failure, print_and_exit
    from polity_cli.cli.group import COMMANDS
    from polity_cli.cli.terminal import exit_now
    from polity_cli.errors import BadInput, PolityError
    from polity_cli.system.shortage import shortage

    words = sys.argv[1:]
    if "--" in words:
        words = words[: words.index("--")]  # the rest belongs to the command that `run` or `guard` starts
    as_json = "--json" in words
    command = next((word for word in words if word in COMMANDS), None)
    code = None
    match error:
        # By name, because click 8.1 has no such class.
        case click.UsageError() if type(error).__name__ == "NoArgsIsHelpError" and not as_json:
            error.show()
            exit_now(2)
        case click.ClickException():
            page = "polity" if command is None else f"polity {command}"
            if isinstance(error, click.UsageError) and error.ctx is not None:
                page = error.ctx.command_path
            problem: PolityError = BadInput(error.format_message(), hint=f"see `{page} --help`")
        case PolityError():
            problem = error
        case click.Abort() | KeyboardInterrupt():
            problem, code = PolityError("interrupted"), 130
        case _:
            if os.environ.get("POLITY_DEBUG"):
                import traceback

                traceback.print_exception(error)
            problem = shortage(error) or PolityError(
                f"a bug: {' '.join(f'{type(error).__name__}: {error}'.split())}",
                hint="run it again with POLITY_DEBUG=1 and report what it prints",
            )
    if problem.exit_code in (BadInput.exit_code, _NOT_FOUND):
        from polity_cli.cli.typography import advice

        problem.hint = advice(words) or problem.hint
    print_and_exit(failure(command, problem), code, as_json=as_json)


if __name__ == "__main__":
    main()
