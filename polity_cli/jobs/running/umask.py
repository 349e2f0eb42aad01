"""Finds the umask that cron would give a user, by running only the pam_umask(8) module.

Reading configuration files is not enough, because the module's build options decide whether the user's own
group gets write access. The module can also change limits and priority, so it runs in a separate process.
"""

import ctypes
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.log import logger
from polity_cli.system.programs import python_command
from polity_cli.system.unit_files import read

FOLDER = "/etc/pam.d"
_SERVICES = ("cron", "crond", "common-session-noninteractive")
"""The PAM services of cron on Debian and Red Hat, and a fallback for Debian without cron installed."""
_DEFAULT_UMASK = 0o022
"""The umask that systemd gives to cron and to a job."""
_PRIVATE_UMASK = 0o077
_PAM_SILENT = 0x8000
_INCLUDE = re.compile(r"\s*(?:@include|-?session\s+(?:include|substack))\s+(\S+)")
_MODULE = re.compile(r"\s*-?session\s.*?(\S*pam_umask\.so.*)")


def cron_umask(user: str) -> int | None:
    """Return the umask for a job's command; None to keep that of its unit. A drop-in's UMask= wins."""
    service = next((name for name in _SERVICES if os.path.exists(f"{FOLDER}/{name}")), None)
    if service is None or f"Umask:\t{_DEFAULT_UMASK:04o}" not in read("/proc/self/status"):
        return None
    rules = "".join(_umask_rules(service))
    if not rules:
        return None
    try:
        return int(systemd.run(*python_command(__name__), user, rules))
    except (Unfit, ValueError) as error:
        logger.warning(
            "the job uses the umask %03o, because cron's umask could not be read from PAM: %s",
            _PRIVATE_UMASK,
            error,
        )
        return _PRIVATE_UMASK


def _umask_rules(service: str, including: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield a rule for each use of pam_umask in a PAM service and in the files that it includes."""
    if service in including:
        return
    for line in read(os.path.join(FOLDER, service)).replace("\\\n", " ").splitlines():
        rule = line.partition("#")[0]
        if included := _INCLUDE.match(rule):
            yield from _umask_rules(included[1], (*including, service))
        elif module := _MODULE.match(rule):
            yield f"session required {module[1]}\n"


def _print_umask(user: str, rules: str) -> None:
    """Open a PAM session that has only these rules, and print the umask that they have set."""
    pam = ctypes.CDLL("libpam.so.0")
    handle = ctypes.c_void_p()
    no_conversation = (ctypes.c_void_p * 2)()
    with TemporaryDirectory() as folder:
        Path(folder, "other").write_bytes(os.fsencode(rules))  # PAM's fallback for any service
        error = pam.pam_start_confdir(
            b"polity", os.fsencode(user), no_conversation, os.fsencode(folder), ctypes.byref(handle)
        )
        error = error or pam.pam_open_session(handle, _PAM_SILENT)
    if error:
        sys.exit(f"PAM error {error}")
    sys.stdout.write(str(os.umask(_PRIVATE_UMASK)))


if __name__ == "__main__":
    _print_umask(*sys.argv[1:])
