"""Finds programs. `shutil` would load three compression libraries into each agent and each lock."""

import os
import sys


def which(name: str) -> str | None:
    """Return the file that `os.execvp` would run, or None if there is none."""
    paths = [name] if "/" in name else [os.path.join(folder, name) for folder in os.get_exec_path()]
    return next((path for path in paths if os.path.isfile(path) and os.access(path, os.X_OK)), None)


def own_program() -> list[str]:
    """Return the command with which a unit or cron starts this installation of polity."""
    script = os.path.abspath(sys.argv[0])
    return [script] if os.path.basename(script) == "polity" else [sys.executable, "-P", "-m", "polity_cli"]
