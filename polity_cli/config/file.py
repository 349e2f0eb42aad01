"""Reads the configuration file and the values in it, as people save and write them.

Files may be in UTF-8 or UTF-16, with a byte-order mark, and with the line ends of any system. Errors name the
line. Only processes that read such a file import this module.
"""

import os
import re
import tomllib
from collections.abc import Collection, Iterable

from polity_cli.config.paths import in_home, is_in_use
from polity_cli.consensus.names import invisible_in
from polity_cli.errors import BadConfiguration
from polity_cli.system.text import decoded

_MISTAKES = (
    (re.compile("^```"), "remove the lines with ```, which mark code in a text"),
    (re.compile(r"^\s*(;|//)"), "begin a comment with #"),
    (
        re.compile("[\u2018-\u201e\u00ab\u00bb]|= *[`\u00b4]"),
        "the line has typographic quotes; write straight ones",
    ),
    (re.compile(r"^\s*\[[\w.-]+[^]\w.\"'-]", re.ASCII), 'put this name in quotes: [roles."my job"]'),
    (re.compile(r"^[^=#]*:"), 'write an equals sign between key and value: key = "text"'),
    (re.compile(r";\s*$"), "remove the semicolon at the end"),
    (re.compile(r"=\s*(?i:yes|no|on|off|true|false)\s*(#|$)"), "write true or false, in lower case"),
    (re.compile(r"""=\s*("[^"]*|'[^']*)$"""), "a quote is missing at the end"),
    (re.compile(r'=\s*"[^"]*\\'), "the line has a backslash: write a path with /"),
    (re.compile(r"=\s*\d+,\d"), "write a decimal point: 1.5"),
    (re.compile(r"=\s*0\d"), "write the number without a zero before it"),
    (re.compile(r"=\s*\[?\s*[A-Za-z/~]"), 'put texts in quotes: key = "text"'),
    (re.compile(r"=\s*\d+\s*[A-Za-z%]"), 'put a value with a unit in quotes: key = "5m"'),
)
_USUAL = 'write one setting a line: key = "text"'


def read_text(path: str) -> str:
    """Return the text of a file. Raises OSError, and UnicodeDecodeError for other encodings."""
    with open(path, "rb") as file:
        return decoded(file.read())


def read_toml(path: str) -> dict[str, object]:
    """Return the values in a TOML file. Raises BadConfiguration."""
    try:
        text = read_text(path)
    except OSError as error:
        raise BadConfiguration(
            f"cannot read the configuration file {path}: {error.strerror}",
            hint="check its permissions, or name another file with --config or POLITY_CONFIG",
        ) from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise BadConfiguration(
            f"the configuration file {path} is not valid TOML: line {line} is not in UTF-8",
            hint="save the file as plain text, in UTF-8",
        ) from None
    if not text and not os.path.isfile(path):
        raise BadConfiguration(
            f"the configuration {path} is empty: it may be a pipe that was read before",
            hint="save the configuration in a file",
        )
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        found = re.search(r"at line (\d+)", str(error))
        lines = text.rstrip().split("\n")
        reason = str(error).replace("at end of document", f"at the end of line {len(lines)}")
        raise BadConfiguration(
            f"the configuration file {path} is not valid TOML: {reason}",
            hint="the same name is there twice: remove one"
            if "overwrite" in str(error) or "twice" in str(error)
            else _hint(lines[int(found[1]) - 1] if found else lines[-1]),
        ) from None


def place(path: str, key: str) -> str:
    """Return where a setting stands, such as `/etc/polity/polity.toml, line 4`, or only the path.

    `key` has the names of its tables before it: `roles.backup.priority`.
    """
    if not os.path.isfile(path):
        return path  # a pipe can be read only once
    table = ""
    try:
        lines = read_text(path).split("\n")
    except (OSError, UnicodeDecodeError):
        return path
    for number, line in enumerate(lines, 1):
        header = re.match(r"\s*\[+\s*(.+?)\s*\]+\s*(#.*)?$", line)
        name = re.match(r"""\s*(["']?)([^=]+?)\1\s*=""", line)
        if header:
            table = re.sub(r"""["']""", "", header[1])
        found = table if header else f"{table}.{name[2]}".lstrip(".") if name else ""
        if key == found or (header and table.startswith(f"{key}.")):
            return f"{path}, line {number}"
    return path


def mistake(path: str, key: str, what: str, hint: str) -> BadConfiguration:
    """Return the error for a setting of the file at `path`; `key` is as for `place`."""
    return BadConfiguration(f"in {place(path, key)}, {what}", hint=hint)


def check_keys(path: str, name: str, table: Iterable[str], known: Collection[str], hint: str) -> None:
    """Raise BadConfiguration if the table [name] of the file at `path` has a key that is not `known`."""
    for key in table:
        if key not in known:
            setting = f"{name}.{key}"
            raise mistake(path, setting, f"there is an unknown setting {setting!r}", hint)


def path_in(config: str, value: str) -> str:
    """Return the path that a setting in the file `config` means, relative to that file. `~` is the home.

    Whitespace around it does not count. Earlier versions looked for the exact name in the current folder. A
    file or ledger that is only there stays in use.
    """
    path = os.path.join(os.path.dirname(os.path.abspath(config)), in_home(value.strip()))
    return value if is_in_use(value) and not is_in_use(path) else path


def _hint(line: str) -> str:
    invisible = invisible_in(line)
    if invisible is not None:
        return f"the line contains an invisible character, {invisible}: type it anew"
    return next((hint for mistake, hint in _MISTAKES if mistake.search(line)), _USUAL)
