"""Reads the crontab of `polity job apply`, in which a comment gives each entry a name.

Variables and commands are read as Debian's cron reads them (env.c and do_command.c in its source).
"""

import codecs
import os
import re
import shlex
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from polity_cli.errors import BadInput
from polity_cli.system.crontab import VARIABLE
from polity_cli.system.shell import unquoted

MAX_BYTES = 256 << 10
"""Room for thousands of entries. A larger file is most likely something else."""
_MAX_LINE = 10_000
"""Ten times cron's limit, and well below what the kernel passes to a program as one argument."""
_LABEL = re.compile(r"#\s*polity\s*:(.*)", re.IGNORECASE)
_ENTRY = re.compile(r"(@\w+|[\d*]\S*(?:[ \t]+\S+){4})[ \t]+([^\s*].*)")
_OWN_COMMAND = re.compile(r"\bpolity(?:_cli)?'?\s+(?:agent|job\s+from-cron)\s")
_GENERIC_WORDS = re.compile(r"(?:ba|da|z)?sh|python[\d.]*|php[\d.]*|perl|ruby|node|env|nice|cd|export|root")
"""These say nothing about what a command is for."""

type LineError = tuple[int, BadInput]


class CrontabEntry(NamedTuple):
    """An entry, with the lines above it that apply to it."""

    line: int
    """The number of the entry's line, from 1."""
    label: tuple[str, ...]
    """The words after `# polity:`, which are the job's name and its options."""
    schedule: str
    command: str
    """The text that cron would pass to the shell."""
    variables: Mapping[str, str]


def parse(content: bytes) -> tuple[list[CrontabEntry], list[LineError]]:
    """Return the valid entries of a file, and the errors in its other lines. Raises BadInput."""
    if b"\n" not in content:  # otherwise a CR within a line is part of a command, as in `tr -d`
        content = content.replace(b"\r", b"\n")
    entries = []
    errors: list[LineError] = []
    variables: dict[str, str] = {}
    label: tuple[int, str] | None = None
    for number, line in enumerate(_lines_of(content), start=1):
        labelled = _LABEL.fullmatch(line)
        is_disabled_entry = line.startswith("#") and _ENTRY.fullmatch(line.lstrip("# \t"))
        if label and (labelled or is_disabled_entry):
            errors.append((label[0], _no_entry_error()))
            label = None
        try:
            if len(line) > _MAX_LINE:
                raise BadInput(f"it has more than {_MAX_LINE} characters", hint="move its text into a script")
            if labelled:
                label = number, labelled[1]
            elif variable := VARIABLE.fullmatch(line):
                variables[variable[1]] = _value_of(variable[1], variable[2])
            elif line and not line.startswith("#"):
                own_label, label = label, None
                schedule, command = _schedule_and_command(line)
                words = _label_words(own_label[1] if own_label else "", command)
                entries.append(CrontabEntry(number, words, schedule, command, frozendict(variables)))
        except BadInput as error:
            errors.append((number, error))
    if label:
        errors.append((label[0], _no_entry_error()))
    if not content.endswith(b"\n"):
        hint = "check that this line is complete, and add a newline"
        errors.append((number, BadInput("the file has no final newline, so it may be truncated", hint=hint)))
    if not entries and not errors:
        raise _no_jobs_error()
    return entries, errors


def commands_in(crontab: str) -> Iterator[tuple[str, str]]:
    """Yield each entry of an installed crontab that is not polity's own, and the command that it runs."""
    for line in map(str.strip, crontab.split("\n")):
        if (entry := _ENTRY.fullmatch(line)) and not _OWN_COMMAND.search(line):
            yield line, _split_at_percent(entry[2])[0]


def _lines_of(content: bytes) -> list[str]:
    if len(content) > MAX_BYTES:
        raise BadInput(f"the file is larger than {MAX_BYTES >> 10} KiB", hint="check its path")
    if b"\0" in content:
        raise BadInput("the file is not plain text", hint="check its path, and save it in UTF-8")
    text = os.fsdecode(content.removeprefix(codecs.BOM_UTF8))
    if not text.strip():
        raise _no_jobs_error()
    return [_stripped(line.rstrip("\r")) for line in text.removesuffix("\n").split("\n")]


def _stripped(line: str) -> str:
    """Strip the blanks around a line, unless a backslash makes the shell keep one."""
    stripped = line.strip(" \t")
    return line.lstrip(" \t") if stripped.endswith("\\") else stripped


def _value_of(name: str, text: str) -> str:
    text = text.strip(" \t")
    if not text.startswith(("'", '"')):
        return text
    value, quote, rest = text[1:].partition(text[0])
    if not quote or rest:
        raise BadInput(
            f"the value of {name} starts with a quote, so it must end at the next one",
            hint="put the whole value in one pair of quotes, with no comment after it",
        )
    value = value.rstrip(" \t")  # cron does this even within quotes, and then removes a second pair
    return unquoted(value) if value.startswith(("'", '"')) else value


def _schedule_and_command(line: str) -> tuple[str, str]:
    entry = _ENTRY.fullmatch(line)
    if entry is None:
        raise BadInput(
            "this is not an entry, a variable or a comment",
            hint="write five time fields and then a command, or NAME=VALUE without `export`",
        )
    if _OWN_COMMAND.search(line):
        raise BadInput(
            "this is one of polity's own entries", hint="delete it here, and keep it in the crontab"
        )
    if entry[1].lower() == "@reboot":
        raise BadInput(
            "@reboot cannot be a job, because it has no time", hint="keep it in the crontab instead"
        )
    command, has_percent = _split_at_percent(entry[2])
    if has_percent:
        raise BadInput(
            "cron ends a command at %, and passes the rest as its input",
            hint="write \\% for a percent sign, or give the command its input through a pipe",
        )
    return " ".join(entry[1].split()), command


def _split_at_percent(text: str) -> tuple[str, bool]:
    """Return the command that cron passes to the shell, and whether an unescaped % has ended it."""
    match = re.match(r"(?:[^\\%]|\\.?)*", text)
    assert match is not None
    return re.sub(r"\\([\\%])", r"\1", match[0]), match[0] != text


def _label_words(label: str, command: str) -> tuple[str, ...]:
    try:
        words = tuple(shlex.split(label))
    except ValueError:
        raise BadInput(
            "its comment has an unclosed quote, or ends with a backslash",
            hint="write the name and the options on one line, quoted as for a shell",
        ) from None
    if not words or words[0].startswith("-"):
        raise BadInput("this entry has no name", hint=f"put `# polity: {_name_for(command)}` above it")
    return words


def _name_for(command: str) -> str:
    """Suggest a name, from the first word that looks like a program or a script."""
    for word in re.sub(r"^cd\s+\S+", "", command).split():
        name = re.sub(r"\.[a-z]+$", "", os.path.basename(word.strip("'\";")))
        if (
            "=" not in word
            and re.fullmatch(r"[A-Za-z][\w.-]{0,31}", name)
            and not _GENERIC_WORDS.fullmatch(name)
        ):
            return name
    return "NAME"


def _no_entry_error() -> BadInput:
    return BadInput("this comment names a job, but has no entry below it", hint="add the entry, or delete it")


def _no_jobs_error() -> BadInput:
    # After a failure of `ssh web1 cat jobs.cron |`, --prune must not remove every job.
    return BadInput(
        "the file has no jobs", hint="check its content. To remove a job, use `polity job remove`"
    )
