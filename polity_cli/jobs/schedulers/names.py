"""Defines the names through which the agent finds jobs, without loading the rest of this package."""

import os
from glob import glob

from polity_cli.core.config.agent_records import own_home
from polity_cli.core.config.paths import escaped
from polity_cli.system import systemd

UNIT_PREFIX = "polity-job@"
OUTPUT_TOPIC = "output"
DEFINITION_FILE = "job.json"


def installed_names() -> list[str]:
    """Return the part after the @ of each job's unit on this machine."""
    files = sorted(glob(f"{UNIT_PREFIX}*.service", root_dir=systemd.FOLDER))
    return [file.removeprefix(UNIT_PREFIX).removesuffix(".service") for file in files]


def crontab_folder(home: str = "") -> str:
    """Return the directory with the jobs of a user's crontab, by default of this user's.

    Hosts may share a home directory, but not a crontab. XDG_STATE_HOME is ignored, because cron lacks it.
    """
    return f"{home or own_home()}/.local/state/polity/jobs/{escaped(os.uname().nodename)}"


def crontab_names() -> list[str]:
    """Return the name of each job in this user's crontab."""
    return sorted(map(os.path.dirname, glob(f"*/{DEFINITION_FILE}", root_dir=crontab_folder())))
