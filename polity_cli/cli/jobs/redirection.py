"""Gets messages to the user of `polity job add` even if the shell has redirected its output.

If a user pastes `polity job add ... -- dump | gzip >file 2>&1` from a crontab, the shell consumes everything
after `dump`. The job is then incomplete, and an ordinary warning would end up in the file.
"""

import os
import stat
from contextlib import suppress

from polity_cli.cli.common import terminal

_STDIN, _STDOUT, _STDERR = 0, 1, 2
_TERMINAL = "/dev/tty"


def is_redirected() -> bool:
    """Return whether a `<`, `>` or `|` on the command line is likely.

    Without a terminal, as under ssh or Ansible, pipes are normal.
    """
    if _has_terminal() and not (os.isatty(_STDOUT) and os.isatty(_STDERR)):
        return True
    return _is_file(_STDIN) or _is_file(_STDOUT)


def say(text: str) -> None:
    """Write a line to stderr, and also to the terminal if stderr is redirected."""
    terminal.say(text)
    say_on_terminal(text)


def repeat_for_user(text: str) -> None:
    """Show a line of the answer to a user who does not see stdout, without writing it there twice."""
    if os.isatty(_STDOUT):
        return
    with suppress(OSError):
        if not os.path.sameopenfile(_STDOUT, _STDERR):
            terminal.say(text)
    say_on_terminal(text)


def say_on_terminal(text: str) -> None:
    """Write a line to the terminal, if there is one and stderr is redirected."""
    if not os.isatty(_STDERR):
        with suppress(OSError), open(_TERMINAL, "w", opener=_open_existing, errors="backslashreplace") as tty:
            print(terminal.printable(text), file=tty)


def _has_terminal() -> bool:
    with suppress(OSError), open(_TERMINAL, "rb"):
        return True
    return os.isatty(_STDERR)


def _is_file(fd: int) -> bool:
    with suppress(OSError):
        return stat.S_ISREG(os.fstat(fd).st_mode)
    return False


def _open_existing(path: str, flags: int) -> int:
    """Open a file without creating it.

    In a chroot without /dev/tty, root would otherwise create that file.
    """
    return os.open(path, flags & ~os.O_CREAT)
