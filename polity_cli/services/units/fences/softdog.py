"""Finds out whether softdog was loaded with soft_noboot, a parameter that it does not show in sysfs."""

import os
import re
from contextlib import suppress
from functools import cache
from glob import glob

from polity_cli.system.unit_files import read

KERNEL_LOG = "/dev/kmsg"
_LONGEST_RECORD = 8192
_LOGGED = re.compile(rb";softdog: initialized\. soft_noboot=(\S+)")
_CONFIGURED = re.compile(r"^(?:\s*options\s+softdog\b.*\s|softdog\.)soft[_-]noboot=(\S+)", re.MULTILINE)


def has_noboot(folder: str) -> bool:
    """Return whether the softdog with this sysfs directory would only log a timeout instead of resetting."""
    try:
        return _has_noboot(folder, os.stat(folder).st_ino)
    except FileNotFoundError:  # the module was just unloaded
        return False


@cache
def _has_noboot(_folder: str, _inode: int) -> bool:
    """Look up soft_noboot in the kernel log, or in the configuration if the log no longer has it.

    The arguments are only the cache key. The inode changes each time the module is loaded.
    """
    values = _logged_values() or _CONFIGURED.findall(_module_options())
    return bool(values) and values[-1] != "0"


def _logged_values() -> list[str]:
    values: list[bytes] = []
    with suppress(OSError), open(KERNEL_LOG, "rb", buffering=0) as log:
        os.set_blocking(log.fileno(), False)
        while record := log.read(_LONGEST_RECORD):
            values += _LOGGED.findall(record)
    return list(map(os.fsdecode, values))


def _module_options() -> str:
    """Return the lines of modprobe.d(5), and then each word of the kernel's command line as a line."""
    paths: dict[str, str] = {}
    for root in ("/lib", "/usr/local/lib", "/run", "/etc"):
        paths |= {os.path.basename(path): path for path in glob(f"{root}/modprobe.d/*.conf")}
    texts = [read(paths[name]) for name in sorted(paths)]
    return "\n".join([*texts, *read("/proc/cmdline").split()])
