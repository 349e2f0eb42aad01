"""Finds the cron daemon, and works out the environment that it gives to a user's entries."""

import os
import re
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from glob import glob
from pathlib import Path

from polity_cli.core.config.paths import expand_home
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.environment import system_variables
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd

_DAEMONS = "cron", "crond", "cronie", "fcron"
_DEFAULT_PATH = "/usr/bin:/bin"
"""That of Debian's cron. Others add to it, so a program that is found here is found there too."""
_VERSION_WAIT_S = 10
"""`polity --version` takes a fraction of a second. A slower one is not known to be broken."""


def is_cron_running() -> bool:
    """Return whether a cron daemon is running. The `crontab` program also works without one."""
    if _daemon_arguments() is not None:
        return True
    if os.access("/proc/1/status", os.R_OK):
        return False
    # /proc hides root's processes, and only systemd could tell.
    try:
        return not systemd.is_running() or bool(systemd.systemctl("is-active", *_DAEMONS))
    except Unfit:
        return False


def default_environment() -> dict[str, str]:
    """Return the variables of an entry in a crontab that sets none."""
    return system_variables(inherited=()) | {
        "PATH": default_path(),
        "HOME": expand_home("~"),
        "LOGNAME": account_name(os.geteuid()) or str(os.geteuid()),
        "SHELL": "/bin/sh",
    }


def default_path() -> str:
    """Return the PATH of an entry in a crontab that sets none."""
    path = system_variables(inherited=()).get("PATH")
    return path if path is not None and "-P" in (_daemon_arguments() or ()) else _DEFAULT_PATH  # as on Ubuntu


def why_broken(program: str, variables: Mapping[str, str]) -> str:
    """Return why cron could not start polity as `program`, or "". Its file can outlast its Python."""
    environ = default_environment() | dict(variables)
    try:
        done = subprocess.run(
            [environ["SHELL"], "-c", f"{program} --version"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            cwd=environ["HOME"],
            env=environ,
            timeout=_VERSION_WAIT_S,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    if done.returncode == 0:
        return ""
    return done.stderr.strip().rpartition("\n")[2] or f"exit status {done.returncode}"


def _daemon_arguments() -> list[str] | None:
    """Return the command line of this machine's cron daemon, or None if /proc shows none."""
    for process in map(Path, glob("/proc/[0-9]*")):
        with suppress(OSError):
            status = (process / "status").read_text(errors="replace")
            name = status.partition("\n")[0].removeprefix("Name:\t")
            is_in_container = re.search(r"(?m)^NSpid:\t\d+\t", status)
            if name in (*_DAEMONS, "busybox") and not is_in_container:
                words = (process / "cmdline").read_text(errors="replace").split("\0")
                if name != "busybox" or words[1:2] == ["crond"]:
                    return words
    return None
