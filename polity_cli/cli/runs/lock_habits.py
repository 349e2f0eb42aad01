"""Translates the command lines of flock(1) and `consul lock` into a hint for `polity run`.

The translation is only printed. The tools differ in too many details to run a command on a guess.
"""

import re
from collections import deque
from collections.abc import Sequence

import click

from polity_cli.system.shell import shell_line

_RENAMED = {
    "-w": "--wait-for",
    "-timeout": "--wait-for",
    "-E": "--conflict-exit-code",
    "-name": "--reason",
}
_SHELL = ("-c", "--command")
_NO_WAIT = ("-n", "--nb", "--nonblock")
_DEFAULTS = ("-x", "-e", "--exclusive", "-o", "--close", "-child-exit-code", "-pass-stdin")
"""Options that ask for what `polity run` does anyway."""


def equivalent_run(run: click.Command, args: Sequence[str], *, waits: bool = False) -> str | None:
    """Return the `polity run` line for these arguments, or None if one is missing or has no equivalent.

    `waits` is whether to wait for the lock if no option says otherwise.
    """
    translation = _LockTranslation(run, args, waits)
    try:
        return translation.line()
    except LookupError:
        return None


class _LockTranslation:
    """Reads the arguments from left to right. Raises LookupError for a missing word or an unknown option."""

    def __init__(self, run: click.Command, args: Sequence[str], waits: bool) -> None:
        self._own_options = {
            name: param
            for param in run.params
            if isinstance(param, click.Option)
            for name in (*param.opts, *param.secondary_opts)
        }
        self._words = deque(args)
        self._waits = waits
        self._options: list[str] = []
        self._script: list[str] = []
        self._has_seen_separator = False

    def line(self) -> str:
        self._read_options()
        role = self._words.popleft()
        self._read_options()
        command = [*self._script, *self._words]
        if " " in command[0] and len(command) == 1:
            command = ["sh", "-c", *command]
        options = self._options
        if self._waits and {"--wait", "--wait-for"}.isdisjoint(options):
            options = [*options, "--wait"]
        start = [*options, "--", role] if role.startswith("-") else [role, *options, "--"]
        return shell_line(["polity", "run", *start, *command])

    def _read_options(self) -> None:
        while self._words and self._words[0].startswith("-") and not self._has_seen_separator:
            self._read_option(self._words.popleft())

    def _read_option(self, word: str) -> None:
        name, has_value, value = word.partition("=")
        if has_value:
            self._words.appendleft(value)
        is_timed_wait = name == "--wait" and re.fullmatch(r"[\d.]+", self._words[0])
        if is_timed_wait or (name == "--timeout" and self._waits):  # flock's long forms
            name = "-w"
        if word == "--":
            self._has_seen_separator = True
        elif name in _SHELL:
            self._script = ["sh", "-c", self._words.popleft()]
        elif name == "-n" and (has_value or self._words[0].isdecimal()):  # Consul's number of holders
            self._options += ["--max", self._words.popleft()]
            self._waits = True
        elif word in _NO_WAIT:
            self._waits = False
        elif name == "-w" and self._words[0] == "0":
            self._words.popleft()
            self._waits = False
        elif name in _RENAMED:
            self._options += [_RENAMED[name], self._words.popleft()]
        elif joined := re.fullmatch(r"(-[wE])([\d.]+)", word):
            self._words.extendleft([joined[2], joined[1]])
        elif re.fullmatch(r"-[nxeo]+[nxeocwE]", word):
            self._words.extendleft(f"-{letter}" for letter in reversed(word[1:]))
        elif word not in _DEFAULTS:
            self._options.append(name)
            if not self._own_options[name].is_flag:
                self._options.append(self._words.popleft())
