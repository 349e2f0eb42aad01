"""Defines the names through which the agent finds jobs, without loading the rest of this package."""

import hashlib
import os
import re
from glob import glob

from polity_cli.core.config.agent_records import own_home
from polity_cli.core.config.paths import escaped
from polity_cli.core.consensus.names import composed
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word

UNIT_PREFIX = "polity-job@"
OUTPUT_FOLDER = "/var/log/polity-jobs"
"""The directory with the results of the jobs that have timers."""
OUTPUT_TOPIC = "output"
DEFINITION_FILE = "job.json"


def name_of(role: str) -> str:
    """Return the name that a job has in its files, its units and its cron entry.

    Special characters become _, and a digest keeps such names unique. systemd's own escaping could make the
    name too long.
    """
    role = composed(role)
    plain = re.sub(r"^\W|[^\w.-]", "_", role, flags=re.ASCII)
    digest = hashlib.sha256(role.encode(errors="replace")).hexdigest()[:12]
    return role if plain == role else f"{plain}-{digest}"


def journal_command(role: str) -> str:
    """Return the command that shows the whole output of a job with a timer."""
    return f"journalctl -t {UNIT_PREFIX}{name_of(role)}"


def logs_hint(role: str) -> str:
    """Return the hint for a job that is running."""
    return f"`polity job logs {shell_word(role)}` shows its output so far"


def installed_names() -> list[str]:
    """Return the part after the @ of each job's unit on this machine."""
    files = sorted(glob(f"{UNIT_PREFIX}*.service", root_dir=systemd.FOLDER))
    return [file.removeprefix(UNIT_PREFIX).removesuffix(".service") for file in files]


def crontab_root(home: str = "") -> str:
    """Return the directory that has the `crontab_folder` of each host name."""
    return f"{home or own_home()}/.local/state/polity/jobs"


def crontab_folder(home: str = "") -> str:
    """Return the directory with the jobs of a user's crontab, by default of this user's.

    Hosts may share a home directory, but not a crontab. XDG_STATE_HOME is ignored, because cron lacks it.
    """
    return f"{crontab_root(home)}/{escaped(os.uname().nodename)}"


def crontab_names(home: str = "") -> list[str]:
    """Return the name of each job that is stored for a user's crontab, by default for this user's."""
    return sorted(map(os.path.dirname, glob(f"*/{DEFINITION_FILE}", root_dir=crontab_folder(home))))


def scheduler_folders() -> tuple[str, str]:
    """Return the `folder` of each scheduler."""
    return OUTPUT_FOLDER, crontab_folder()


def may_have_jobs() -> bool:
    """Return False if this process can find no job, not even an entry that has lost its definition."""
    return bool(installed_names()) or os.path.isdir(crontab_root())
