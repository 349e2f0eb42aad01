"""Defines the names through which the agent finds jobs, without loading the rest of this package."""

from glob import glob

from polity_cli.system import systemd

UNIT_PREFIX = "polity-job@"
OUTPUT_TOPIC = "output"


def installed_names() -> list[str]:
    """Return the part after the @ of each job's unit on this machine."""
    files = sorted(glob(f"{UNIT_PREFIX}*.service", root_dir=systemd.FOLDER))
    return [file.removeprefix(UNIT_PREFIX).removesuffix(".service") for file in files]
