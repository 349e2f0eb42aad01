"""Reads and edits this user's crontab, without disturbing the lines of the user or of other tools."""

import os
import re
import shlex
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from polity_cli.errors import BadInput, Unfit
from polity_cli.system import locks
from polity_cli.system.programs import which
from polity_cli.system.shell import unquoted
from polity_cli.system.waits import waiting_for

_TIMEOUT_S = 30
"""crontab(1) takes milliseconds, unless its disk or the user database hangs."""
_LOCK_WAIT_S = 120.0
"""`polity agent --install` may have to wait for an agent to stop, and for the next one to start."""

VARIABLE = re.compile(r"\s*(\w+)\s*=(.*)")
_LABEL = re.compile(r"\s*#\s*(Ansible|Puppet Name|Chef Name|SALT_CRON_IDENTIFIER):")
"""The comment with which a configuration manager claims the next job, whatever that job is."""
WORD = r"""(?:[^\s'"\\;&|<>()`#%]|\\.|'[^']*'|"[^"`]*")+"""


class CronUnavailable(Unfit):
    """This user cannot have a crontab."""


class CronForbidden(CronUnavailable):
    """This user may not use crontab(1). Cron still runs the entries from before that."""


class CrontabText:
    """The lines of a crontab. Their numbers start at 0."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.lines = text.removesuffix("\n").split("\n") if text else []

    def variables(self, line: int | None = None) -> dict[str, str]:
        """Return the variables that the crontab sets for a line, by default for a new one at its end."""
        matches = map(VARIABLE.fullmatch, self.lines[:line])
        return {match[1]: unquoted(match[2]) for match in matches if match}

    def appended(self, entries: Sequence[str]) -> str:
        """Return the text with these entries at its end."""
        leftover = self._label_of(len(self.lines))  # it would claim the first new entry
        return self.edited({} if leftover is None else {leftover: []}) + "\n".join([*entries, ""])

    def edited(self, edits: Mapping[int, list[str]]) -> str:
        """Return the text with other lines in place of some entries. An entry's label goes with the entry."""
        lines = [[line] for line in self.lines]
        for number, new in edits.items():
            lines[number] = new
        for number in (number for number, new in edits.items() if not new):
            if (label := self._label_of(number)) is not None:
                lines[label] = []
            elif number and _is_comment(self.lines[number - 1]) and any(lines[number:]):
                lines[number] = [""]  # the comment must not seem to describe what follows
        return "".join(f"{line}\n" for group in lines for line in group)

    def _label_of(self, entry_line: int) -> int | None:
        """Return the line of an entry's label. Puppet and Chef put the job's variables between the two."""
        for number in reversed(range(entry_line)):
            line = self.lines[number]
            if _LABEL.match(line):
                return number
            if line.strip() and not VARIABLE.fullmatch(line):
                break
        return None


def entry_pattern(arguments: str) -> re.Pattern[str]:
    """Return the pattern of an entry that only runs polity, perhaps after a delay or with a redirection.

    `arguments` is a verbose pattern for polity's arguments.
    """
    return re.compile(
        rf"""\s* (?P<schedule> @\w+ | (?:\S+\s+){{4}}\S+ ) \s+
        (?P<delay> (?: sleep \s+ \w+ \s* (?:;|&&) \s* )? )
        (?P<assignments> (?: \w+=(?:{WORD})? \s+ )* )
        (?P<program> {WORD} (?: \s+ -(?:I|E?P) )? \s+ -m \s+ polity_cli | {WORD} ) \s+ {arguments}
        (?P<after> (?: \s* [\d&]?>[>&]? \s* {WORD} )* (?: \s* \| \s* logger (?: \s+ {WORD} )* )?
            (?: \s+ \#.* )? )
        \s*""",
        re.VERBOSE,
    )


def command_line(words: Sequence[str]) -> str:
    """Quote a command for cron and its shell. Raises BadInput."""
    command = shlex.join(words)
    if not command.isprintable() or "\\" in command:
        raise BadInput(
            "nothing was changed, because a crontab entry cannot contain a backslash or a control character",
            hint=f"choose another path or option in {command!r}",
        )
    return command.replace("%", "\\%")  # cron ends a command at %


@contextmanager
def editing(home: str) -> Iterator[None]:
    """Lock the home directory, which leaves no file behind. Some network file systems cannot do that."""
    lock = None
    with suppress(OSError), waiting_for("another polity command that edits your crontab"):
        lock = locks.acquire(home, _LOCK_WAIT_S, flags=os.O_RDONLY)
    try:
        yield
    finally:
        if lock is not None:
            os.close(lock)


def read_crontab(user: str | None = None) -> str:
    """Return this or another user's crontab, or "" if it is certain that there is none. Raises Unfit."""
    if which("crontab") is None:
        raise CronUnavailable("cron is not installed")
    done = _run_crontab(["-l"] if user is None else ["-u", user, "-l"])
    if done.returncode == 0:
        return os.fsdecode(done.stdout)
    output = _output_of(done)
    if re.search(r"no crontab for|can't open '[^']*': No such file", output):  # the second is BusyBox
        return ""
    if "not allowed" in output:
        raise CronForbidden("this user is not allowed to use cron")
    raise Unfit(f"`crontab -l` failed: {output}")


def check_rewritable(listed: str) -> None:
    """Raise Unfit if writing the result of `read_crontab` back could alter a line.

    Debian's `crontab -l` prints a carriage return as \\r, and cron would then take that for part of the line.
    """
    for number, line in enumerate(listed.split("\n"), start=1):
        if line.endswith("\\r"):
            raise Unfit(
                f"nothing was changed, because line {number} of your crontab ends with a carriage return, as "
                "files from Windows do",
                hint="remove those with `crontab -l | sed 's/\\\\r$//' | crontab -`, and repeat this command",
            )


def write_crontab(old: str, new: str) -> None:
    """Replace the crontab, unless someone has changed it since it was read. Raises Unfit."""
    check_rewritable(old)
    if read_crontab() != old:
        raise Unfit("another program has just changed the crontab")
    done = _run_crontab(["-"], os.fsencode(new))
    if done.returncode or read_crontab() == old:  # BusyBox exits with 0 if its directory is read-only
        raise Unfit(f"the crontab cannot be written: {_output_of(done)}")


def _is_comment(line: str) -> bool:
    return line.lstrip().startswith("#")


def _run_crontab(arguments: Sequence[str], text: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    try:
        # In its own session, Ctrl-C cannot make it install half of the text.
        return subprocess.run(
            ["crontab", *arguments],
            input=text,
            capture_output=True,
            env={**os.environ, "LC_ALL": "C", "CRONTAB_NOHEADER": "Y"},
            timeout=_TIMEOUT_S,
            start_new_session=True,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unfit(f"`crontab {' '.join(arguments)}` failed: {error}") from None


def _output_of(done: subprocess.CompletedProcess[bytes]) -> str:
    return " ".join(os.fsdecode(done.stderr + done.stdout).split()) or f"exit status {done.returncode}"
