"""Recognises a command whose processes polity cannot kill, or prevents them with `--no-new-privileges`.

sudo(8) starts root processes, which only root can kill. They could keep running after the role was lost,
while another node is already running the command.
"""

import ctypes
import os
import stat
from contextlib import suppress

from polity_cli.errors import BadInput
from polity_cli.system.programs import which

_PR_SET_NO_NEW_PRIVS = 38
_PR_CAP_AMBIENT = 47
_PR_CAP_AMBIENT_LOWER = 3
_CAP_SETUID = 7


def changes_user(program: str) -> bool:
    """Return whether `program` starts its command as a user whose processes this one cannot stop."""
    return os.geteuid() != 0 and os.path.basename(program) in ("sudo", "su", "doas")


def renounce(program: str) -> None:
    """Deny new privileges to this process and to all its descendants, permanently. Root is not affected.

    Raises BadInput if `program` itself needs them.
    """
    if os.geteuid() == 0:
        return

    if _gains_privileges(which(program) or os.devnull):
        raise BadInput(
            f"{program} gains privileges when it is started, which --no-new-privileges forbids",
            hint="omit that option, or run polity as root: `sudo polity run ...`",
        )
    prctl = ctypes.CDLL(None).prctl
    prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    # A service may have this capability as an ambient capability, and the command would inherit it.
    prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_LOWER, _CAP_SETUID, 0, 0)


def _gains_privileges(path: str) -> bool:
    if os.stat(path).st_mode & (stat.S_ISUID | stat.S_ISGID):
        return True
    with suppress(OSError):  # the file has no capabilities
        return bool(os.getxattr(path, "security.capability"))
    return False
