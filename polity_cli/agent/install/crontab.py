"""Finds and edits the entries for `polity agent --detach` in the user's crontab, and no others."""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from string import Template
from typing import NamedTuple

from polity_cli.agent.install.command import AgentCommand, parse_options, polity_variables
from polity_cli.core.config.paths import expand_home
from polity_cli.errors import Unfit
from polity_cli.system.crontab import VARIABLE, WORD, CrontabText, command_line, entry_pattern

_SCHEDULES = "@reboot", "* * * * *"
"""Without the first, a rebooted node would have no vote for up to a minute."""

_STARTS_AGENT = re.compile(r"""\s*[^#\s].*(?:polity|polity_cli|\$\{?\w+\}?)['"]?\s+agent\s.*--detach""")
_ENTRY = entry_pattern(rf"agent (?P<arguments> (?: \s+ (?!\d>) {WORD} )+ )")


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


class Crontab(CrontabText):
    """The text of a crontab. Raises Unfit if it starts an agent in a way that cannot be edited safely."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.entries = [self._parse(number) for number, line in enumerate(self.lines) if is_agent_entry(line)]

    def without(self, entries: Sequence[CronEntry]) -> str:
        """Return the text without these entries."""
        return self.edited({entry.line: [] for entry in entries})

    def with_agent(self, entries: Sequence[CronEntry], words: Sequence[str]) -> str:
        """Return the text with this command at boot and every minute, each in place of one of `entries`."""
        command = command_line(words)
        edits: dict[int, list[str]] = {entry.line: [] for entry in entries}
        missing = []
        for schedule in _SCHEDULES:
            is_at_boot = schedule == "@reboot"
            if old := next((entry for entry in entries if (entry.schedule == "@reboot") == is_at_boot), None):
                edits[old.line] = [f"{schedule} {old.delay}{old.assignments}{command}{old.after}"]
            else:
                missing.append(f"{schedule} {entries[0].assignments if entries else ''}{command}")
        if not entries:
            return self.appended(missing)
        edits[entries[0].line] += missing  # the line above an entry may be a label
        return self.edited(edits)

    def _parse(self, number: int) -> CronEntry:
        home = expand_home("~")
        variables = {"HOME": home, "LOGNAME": os.environ.get("LOGNAME", "$LOGNAME")} | self.variables(number)
        with suppress(ValueError, KeyError):
            if match := _ENTRY.fullmatch(self.lines[number]):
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


def is_agent_entry(line: str) -> bool:
    """Return whether a line of a crontab runs `polity agent --detach`."""
    return bool(_STARTS_AGENT.match(line.partition(" #")[0])) and not VARIABLE.fullmatch(line)


def _assigned(text: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the words NAME=VALUE set. Raises KeyError or ValueError, as `_split` does."""
    pairs = (word.partition("=") for word in _split(text, variables))
    return {name: expand_home(value) for name, _, value in pairs}


def _split(text: str, variables: Mapping[str, str]) -> list[str]:
    """Split words as cron and its shell do. Raises KeyError or ValueError for an unknown expansion."""
    words = []
    for word in re.findall(WORD, text.replace("\\%", "%").replace("%", "\0")):
        is_literal = "'" in word
        (plain,) = shlex.split(word if is_literal else Template(word).substitute(variables)) or [""]
        words.append(plain.replace("\0", "%"))
    return words


def _other_assignments(text: str) -> str:
    """Return the assignments that the installation does not replace with options or settings."""
    saved = r"SERF_RPC_\w+|XDG_(CONFIG|STATE)_HOME|POLITY_(CONFIG|NAMESPACE|RPC_\w+|STATE_DIR|ZONE)"
    return "".join(f"{word} " for word in re.findall(WORD, text) if not re.match(f"({saved})=", word))
