"""Finds programs. `shutil` would load three compression libraries into each agent and each lock."""

import os
import sys


def which(name: str) -> str | None:
    """Return the file that `os.execvp` would run, or None if there is none."""
    paths = [name] if "/" in name else [os.path.join(folder, name) for folder in os.get_exec_path()]
    return next((path for path in paths if os.path.isfile(path) and os.access(path, os.X_OK)), None)


def python_command(module: str = "polity_cli") -> list[str]:
    """Return the command that runs one of polity's modules with this process's interpreter.

    The child never imports from its working directory, and ignores PYTHON* variables if this process does.
    The variables themselves stay in the environment, because users' commands need them.
    """
    if sys.flags.isolated:  # as in the Debian package
        options = "-I"
    elif sys.flags.ignore_environment:  # as with pipx
        options = "-EP"
    else:
        options = "-P"
    return [sys.executable, options, "-m", module]


def own_program() -> list[str]:
    """Return the command with which a unit or cron starts this installation of polity."""
    script = os.path.abspath(sys.argv[0])
    return [script] if os.path.basename(script) == "polity" else python_command()


def script_folder() -> str:
    """Return the directory with this installation's `polity` and `polity-hook`.

    A virtual environment has them next to the interpreter, but the Debian package does not.
    """
    folder = os.path.dirname(os.path.abspath(sys.executable))
    if os.path.basename(sys.argv[0]) == "polity" and not which(os.path.join(folder, "polity-hook")):
        return os.path.dirname(os.path.realpath(sys.argv[0]))
    return folder
