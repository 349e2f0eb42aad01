"""Gets messages to the user of `polity job add` even if the shell has redirected its output.

If a user pastes `polity job add ... -- dump | gzip >file 2>&1` from a crontab, the shell consumes everything
after `dump`. The job is then incomplete, and an ordinary warning would end up in the file.
"""

import os
import stat
from contextlib import suppress

from polity_cli.cli.common import terminal
from polity_cli.system.process_stat import ancestors, has_name

_STDIN, _STDOUT, _STDERR = 0, 1, 2
_TERMINAL = "/dev/tty"
_WRAPPERS = b"sudo", b"timeout"
"""These programs stay between the shell and polity, and so have the streams that the shell gave them."""


def is_redirected() -> bool:
    """Return whether a `<`, `>` or `|` on the command line is likely.

    Without a terminal, as under ssh or Ansible, pipes are normal. A stream that the calling shell has too
    was redirected for a whole script.
    """
    suspects = [fd for fd in (_STDIN, _STDOUT) if _is_file(fd)]
    if _has_terminal():
        suspects += [fd for fd in (_STDOUT, _STDERR) if not os.isatty(fd)]
    return not all(map(_is_inherited, suspects))


def _is_inherited(fd: int) -> bool:
    command = os.getpid()
    with suppress(OSError):
        for parent in ancestors():
            if not any(has_name(parent, name) for name in _WRAPPERS):
                return os.readlink(f"/proc/{parent}/fd/{fd}") == os.readlink(f"/proc/{command}/fd/{fd}")
            command = parent
    return False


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
