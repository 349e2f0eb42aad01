"""Reads and edits the entries for `polity agent --detach` in the user's crontab, and no others."""

import os
import re
import shlex
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from string import Template
from typing import NamedTuple

from polity_cli.agent.install.command import AgentCommand, parse_options, polity_variables
from polity_cli.core.config.environment import unquoted
from polity_cli.core.config.paths import expand_home
from polity_cli.errors import BadInput, Unfit
from polity_cli.system.programs import which

_SCHEDULES = "@reboot", "* * * * *"
"""Without the first, a rebooted node would have no vote for up to a minute."""
_TIMEOUT_S = 30
"""crontab(1) takes milliseconds, unless its disk or the user database hangs."""

_VARIABLE = re.compile(r"\s*(\w+)\s*=(.*)")
_LABEL = re.compile(r"\s*#\s*(Ansible|Puppet Name|Chef Name|SALT_CRON_IDENTIFIER):")
"""The comment with which a configuration manager claims the next job, whatever that job is."""
_STARTS_AGENT = re.compile(r"""\s*[^#\s].*(?:polity|polity_cli|\$\{?\w+\}?)['"]?\s+agent\s.*--detach""")
_WORD = r"""(?:[^\s'"\\;&|<>()`#%]|\\.|'[^']*'|"[^"`]*")+"""
_ENTRY = re.compile(
    rf"""\s* (?P<schedule> @\w+ | (?:\S+\s+){{4}}\S+ ) \s+
    (?P<delay> (?: sleep \s+ \w+ \s* (?:;|&&) \s* )? )
    (?P<assignments> (?: \w+=(?:{_WORD})? \s+ )* )
    (?P<program> {_WORD} (?: \s+ -P )? \s+ -m \s+ polity_cli | {_WORD} ) \s+ agent
    (?P<arguments> (?: \s+ (?!\d>) {_WORD} )+ )
    (?P<after> (?: \s* [\d&]?>[>&]? \s* {_WORD} )* (?: \s* \| \s* logger (?: \s+ {_WORD} )* )?
        (?: \s+ \#.* )? )
    \s*""",
    re.VERBOSE,
)
"""An entry that does nothing but start the agent, perhaps after a delay or with its output redirected."""


class CronUnavailable(Unfit):
    """This user cannot have a crontab."""


class CronEntry(NamedTuple):
    """An entry that starts the agent.

    `delay`, `assignments` and `after` are the user's own parts of its command. `variables` are those that
    `assignments` set. `program` is the shell's text for polity's path.
    """

    line: int
    schedule: str
    delay: str
    assignments: str
    program: str
    command: AgentCommand
    after: str
    variables: dict[str, str]


class Crontab:
    """The text of a crontab. Raises Unfit if it starts an agent in a way that cannot be edited safely."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._lines = text.removesuffix("\n").split("\n") if text else []
        self.entries = [
            self._parse(number) for number, line in enumerate(self._lines) if is_agent_entry(line)
        ]

    def variables(self, line: int | None = None) -> dict[str, str]:
        """Return the variables that the crontab sets for a line, by default for a new one at its end."""
        matches = map(_VARIABLE.fullmatch, self._lines[:line])
        return {match[1]: unquoted(match[2]) for match in matches if match}

    def without(self, entries: Sequence[CronEntry]) -> str:
        """Return the text without these entries."""
        return self._edited({entry.line: [] for entry in entries})

    def with_agent(self, entries: Sequence[CronEntry], words: Sequence[str]) -> str:
        """Return the text with this command at boot and every minute, each in place of one of `entries`."""
        command = _command_line(words)
        edits: dict[int, list[str]] = {entry.line: [] for entry in entries}
        missing = []
        for schedule in _SCHEDULES:
            is_at_boot = schedule == "@reboot"
            if old := next((entry for entry in entries if (entry.schedule == "@reboot") == is_at_boot), None):
                edits[old.line] = [f"{schedule} {old.delay}{old.assignments}{command}{old.after}"]
            else:
                missing.append(f"{schedule} {entries[0].assignments if entries else ''}{command}")
        if not entries:
            leftover = self._label_of(len(self._lines))  # it would claim the first new entry
            return self._edited({} if leftover is None else {leftover: []}) + "\n".join([*missing, ""])
        edits[entries[0].line] += missing  # the line above an entry may be a label
        return self._edited(edits)

    def _edited(self, edits: Mapping[int, list[str]]) -> str:
        """Return the text with other lines in place of some entries. An entry's label goes with the entry."""
        lines = [[line] for line in self._lines]
        for number, new in edits.items():
            lines[number] = new
        for number in (number for number, new in edits.items() if not new):
            if (label := self._label_of(number)) is not None:
                lines[label] = []
            elif number and _is_comment(self._lines[number - 1]) and any(lines[number:]):
                lines[number] = [""]  # the comment must not seem to describe what follows
        return "".join(f"{line}\n" for group in lines for line in group)

    def _label_of(self, entry_line: int) -> int | None:
        """Return the line of an entry's label. Puppet and Chef put the job's variables between the two."""
        for number in reversed(range(entry_line)):
            line = self._lines[number]
            if _LABEL.match(line):
                return number
            if line.strip() and not _VARIABLE.fullmatch(line):
                break
        return None

    def _parse(self, number: int) -> CronEntry:
        home = expand_home("~")
        variables = {"HOME": home, "LOGNAME": os.environ.get("LOGNAME", "$LOGNAME")} | self.variables(number)
        with suppress(ValueError, KeyError):
            if match := _ENTRY.fullmatch(self._lines[number]):
                options = parse_options(_split(match["arguments"], variables), home)
                environ = polity_variables(variables | _assigned(match["assignments"], variables))
                others = _other_assignments(match["assignments"])
                return CronEntry(
                    line=number,
                    schedule=" ".join(match["schedule"].split()),
                    delay=match["delay"],
                    assignments=others,
                    program=match["program"].replace("\\%", "%"),
                    command=AgentCommand(options, environ),
                    after=match["after"],
                    variables=_assigned(others, variables),
                )
        # The line is not shown, because it may contain the RPC token.
        raise Unfit(
            f"nothing was changed, because line {number + 1} of your crontab does more than run "
            "`polity agent --detach` with plain options",
            hint="run `crontab -e` to simplify or delete that line, and repeat this command",
        )


def read_crontab() -> str:
    """Return this user's crontab, or "" if it is certain that there is none. Raises Unfit."""
    if which("crontab") is None:
        raise CronUnavailable("cron is not installed")
    done = _run_crontab("-l")
    if done.returncode == 0:
        return os.fsdecode(done.stdout)
    output = _output_of(done)
    if re.search(r"no crontab for|can't open '[^']*': No such file", output):  # the second is BusyBox
        return ""
    if "not allowed" in output:
        raise CronUnavailable("this user is not allowed to use cron")
    raise Unfit(f"`crontab -l` failed: {output}")


def write_crontab(old: str, new: str) -> None:
    """Replace the crontab, unless someone has changed it since it was read. Raises Unfit."""
    if read_crontab() != old:
        raise Unfit("another program has just changed the crontab")
    done = _run_crontab("-", os.fsencode(new))
    if done.returncode or read_crontab() == old:  # BusyBox exits with 0 if its directory is read-only
        raise Unfit(f"the crontab cannot be written: {_output_of(done)}")


def is_agent_entry(line: str) -> bool:
    """Return whether a line of a crontab runs `polity agent --detach`."""
    return bool(_STARTS_AGENT.match(line.partition(" #")[0])) and not _VARIABLE.fullmatch(line)


def _is_comment(line: str) -> bool:
    return line.lstrip().startswith("#")


def _assigned(text: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the words NAME=VALUE set. Raises KeyError or ValueError, as `_split` does."""
    pairs = (word.partition("=") for word in _split(text, variables))
    return {name: expand_home(value) for name, _, value in pairs}


def _split(text: str, variables: Mapping[str, str]) -> list[str]:
    """Split words as cron and its shell do. Raises KeyError or ValueError for an unknown expansion."""
    words = []
    for word in re.findall(_WORD, text.replace("\\%", "%").replace("%", "\0")):
        is_literal = "'" in word
        (plain,) = shlex.split(word if is_literal else Template(word).substitute(variables)) or [""]
        words.append(plain.replace("\0", "%"))
    return words


def _other_assignments(text: str) -> str:
    """Return the assignments that the installation does not replace with options or settings."""
    saved = r"SERF_RPC_\w+|XDG_(CONFIG|STATE)_HOME|POLITY_(CONFIG|NAMESPACE|RPC_\w+|STATE_DIR|ZONE)"
    return "".join(f"{word} " for word in re.findall(_WORD, text) if not re.match(f"({saved})=", word))


def _command_line(words: Sequence[str]) -> str:
    command = shlex.join(words)
    if not command.isprintable() or "\\" in command:
        raise BadInput(
            "nothing was changed, because a crontab entry cannot contain a backslash or a control character",
            hint=f"choose another path or option in {command!r}",
        )
    return command.replace("%", "\\%")  # cron ends a command at %


def _run_crontab(argument: str, text: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    try:
        # In its own session, Ctrl-C cannot make it install half of the text.
        return subprocess.run(
            ["crontab", argument],
            input=text,
            capture_output=True,
            env={**os.environ, "LC_ALL": "C", "CRONTAB_NOHEADER": "Y"},
            timeout=_TIMEOUT_S,
            start_new_session=True,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unfit(f"`crontab {argument}` failed: {error}") from None


def _output_of(done: subprocess.CompletedProcess[bytes]) -> str:
    return " ".join(os.fsdecode(done.stderr + done.stdout).split()) or f"exit status {done.returncode}"
