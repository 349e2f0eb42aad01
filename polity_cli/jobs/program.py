"""Finds the program of a job, and starts it as the job's user."""

import os
import pwd
import shutil
import subprocess
from collections.abc import Sequence

from polity_cli.errors import BadInput

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def account_of(user: str) -> pwd.struct_passwd:
    """Raises BadInput."""
    try:
        return pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except (KeyError, ValueError):
        raise BadInput(
            f"this node has no user {user!r}", hint="create the user, or add the job with another --user"
        ) from None


def as_user(user: str, argv: Sequence[str]) -> tuple[str, ...]:
    """The command by which root runs `argv` as cron would. su(1) would start a shell. Raises BadInput."""
    name, _, uid, gid, _, home, _ = account_of(user)
    if not uid:
        return tuple(argv)
    folder = home if os.path.isdir(home) and os.access(home, os.X_OK) else "/"
    # Root runs these two, and a drop-in may have put a folder of the user into PATH.
    env_path, setpriv = (shutil.which(it, path=PATH) or f"/usr/bin/{it}" for it in ("env", "setpriv"))
    env = env_path, f"--chdir={folder}", f"HOME={home}", f"USER={name}", f"LOGNAME={name}", "SHELL=/bin/sh"
    return *env, setpriv, f"--reuid={uid}", f"--regid={gid}", "--init-groups", "--", *argv


def check_permission(user: str, program: str) -> None:
    """Raise BadInput if root finds that `user` cannot start the program. A failed start uses up a slot."""
    if account_of(user).pw_uid and not os.geteuid():
        path = shutil.which(program) or program
        done = subprocess.run(as_user(user, ["test", "-x", path]), capture_output=True, errors="replace")
        if done.returncode:
            raise BadInput(
                f"the user {user} cannot start {path}: {done.stderr.strip() or 'permission denied'}",
                hint="check the permissions of the file and of its folders",
            )


def is_missing(program: str) -> bool:
    """Whether the program is certainly gone. The agent may have fewer rights than the job."""
    for folder in PATH.split(":"):
        try:
            if os.stat(os.path.join(folder, program)).st_mode & 0o111:
                return False
        except (FileNotFoundError, NotADirectoryError, ValueError):
            continue
        except OSError:
            return False
    return True
