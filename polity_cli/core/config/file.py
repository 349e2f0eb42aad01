"""Reads the configuration file, and reports each error with its line and a hint."""

import errno
import io
import os
import re
from collections.abc import Collection, Iterable
from typing import NamedTuple
lazy import tomllib

from polity_cli.core.config.paths import expand_home, is_in_use
from polity_cli.core.consensus.names import invisible_in
from polity_cli.errors import BadConfiguration
from polity_cli.hints import option_or_variable

_KEYS = (
    "rpc_addr",
    "rpc_auth_file",
    "rpc_user",
    "state_dir",
    "namespace",
    "zone",
    "log_level",
    "watchdog_device",
)
_TABLES = ("voters", "direct", "http", "watch", "notify", "roles")
_VOTERS_KEYS = ("tend_every_s", "leave_grace_s", "strike_failed_after_s", "max_voters")

# A line can be very long, so no pattern in this file may try several ways to match the same characters.
_QUOTED = "\"[^\"]*\"|'[^']*'"
_HEADER = rf"""\s*\[+((?:[^]["']|{_QUOTED})+)\]+\s*(#.*)?"""
_ASSIGNMENT = rf"""((?:[^="'#]|{_QUOTED})+)="""

# For a line that tomllib rejects, the first pattern that matches supplies the hint.
_SYNTAX_HINTS = (
    ("^```", "remove the lines with ```, which mark a code block in Markdown"),
    (r"^\s*(;|//)", "start a comment with #"),
    (
        "[\u2018-\u201e\u00ab\u00bb]|= *[`\u00b4]",
        "the line has typographic quotes; write straight ones",
    ),
    (r"(?a)^\s*\[[\w.-]+[^]\w.\"'-]", 'put this name in quotes: [roles."my job"]'),
    (r"^[^=#]*:", 'write an equals sign between key and value: key = "text"'),
    (r";\s*$", "remove the semicolon at the end"),
    (r"=\s*(?i:yes|no|on|off|true|false)\s*(#|$)", "write true or false, in lower case"),
    (r"""=\s*("[^"]*|'[^']*)$""", "a quote is missing at the end"),
    (r'=\s*"[^"]*\\', "the line has a backslash: write a path with /"),
    (r"=\s*\d+,\d", "write a decimal point: 1.5"),
    (r"=\s*0\d", "write the number without a leading zero"),
    (r"=\s*(\[\s*)?[A-Za-z/~]", 'put strings in quotes: key = "text"'),
    (r"=\s*\d+\s*[A-Za-z%]", 'put a value with a unit in quotes: key = "5m"'),
)
_DEFAULT_SYNTAX_HINT = 'write one setting per line: key = "text"'

MAX_BYTES = 1024 * 1024
"""The size limit of a file with settings. It has room for ten thousand role tables."""


class ConfigFile(NamedTuple):
    """The top-level settings of a configuration file, and its tables, whose values are not validated yet."""

    values: dict[str, str]
    tables: dict[str, dict[str, object]]


def read_config(path: str) -> ConfigFile:
    """Read one configuration file. Raises BadConfiguration."""
    document = _read_toml(path)
    tables: dict[str, dict[str, object]] = {}
    for name in _TABLES:
        if name not in document:
            continue
        table = document.pop(name)
        if not isinstance(table, dict):
            line = "[roles.NAME]" if name == "roles" else f"[{name}]"
            raise setting_error(path, name, f"{name} must be a table", f"write {line} on a line of its own")
        tables[name] = table
    hint = (
        f"known settings: {', '.join(_KEYS)}; in [voters]: {', '.join(_VOTERS_KEYS)}; "
        "the tables [direct], [http], [notify], [watch] and [roles.NAME]"
    )
    check_keys(path, "", document, _KEYS, hint)
    check_keys(path, "voters", tables.get("voters", {}), _VOTERS_KEYS, hint)
    values: dict[str, str] = {}
    for key, value in document.items():
        if not isinstance(value, str) or not value:
            raise setting_error(path, key, f"{key} must be a string", f'write {key} = "..."')
        values[key] = resolve_path(path, value) if key in ("state_dir", "rpc_auth_file") else value
    return ConfigFile(values, tables)


def read_text(path: str) -> str:
    """Return the text of a UTF-8 file. Raises OSError, also if it is too large or has another encoding."""
    with open(path, "rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise OSError(errno.EFBIG, "it is larger than the limit of 1 MiB")
    try:
        text = io.TextIOWrapper(io.BytesIO(data), encoding="utf-8-sig").read()
    except UnicodeDecodeError as error:
        raise _encoding_error(error.object[: error.start]) from None
    if "\0" in text:  # valid in UTF-8, but never part of a text file
        raise _encoding_error(data[: data.index(0)])
    return text


def _encoding_error(valid_part: bytes) -> OSError:
    line = valid_part.count(b"\n") + 1
    return OSError(errno.EILSEQ, f"the encoding of line {line} is not UTF-8")


def _read_toml(path: str) -> dict[str, object]:
    try:
        text = read_text(path)
    except OSError as error:
        other_file = option_or_variable("with", "config", for_library="with POLITY_CONFIG")
        hints = {
            errno.EILSEQ: "save the file as plain text, in UTF-8",
            errno.EFBIG: "choose the configuration file " + other_file,
        }
        raise BadConfiguration(
            f"cannot read the configuration file {path}: {error.strerror}",
            hint=hints.get(error.errno or 0, "check its permissions, or choose another file " + other_file),
        ) from error
    if not text and not os.path.isfile(path) and not os.path.samefile(path, os.devnull):
        raise BadConfiguration(
            f"the configuration {path} is empty: it may be a pipe that was read before",
            hint="save the configuration in a file",
        )
    try:
        document = tomllib.loads(text)
        repr(document)  # messages quote values, and the parser accepts a hexadecimal number of any length
        return document
    except tomllib.TOMLDecodeError as error:
        lines = text.rstrip().split("\n")
        reason = str(error).replace("at end of document", f"at the end of line {len(lines)}")
        raise BadConfiguration(
            f"the configuration file {path} is not valid TOML: {reason}",
            hint="the same name appears twice: remove the duplicate"
            if "overwrite" in str(error) or "twice" in str(error)
            else _syntax_hint(lines[min(error.lineno, len(lines)) - 1]),
        ) from None
    except RecursionError:
        raise BadConfiguration(
            f"the configuration file {path} is nested too deeply: it has hundreds of open brackets or dots",
            hint=_DEFAULT_SYNTAX_HINT,
        ) from None
    except ValueError:  # Python refuses to convert thousands of digits
        raise BadConfiguration(
            f"the configuration file {path} contains a number that is too long", hint="shorten that number"
        ) from None


def locate(path: str, key: str) -> str:
    """Return the location of a setting, such as `/etc/polity/polity.toml, line 4`, or else only the path.

    `key` is the full dotted name, such as `roles.backup.priority`.
    """
    if not os.path.isfile(path):
        return path  # a pipe can be read only once
    prefix = ""
    try:
        lines = read_text(path).split("\n")
    except OSError:
        return path
    for number, line in enumerate(lines, 1):
        if header := re.fullmatch(_HEADER, line):
            prefix = f"{_without_quotes(header[1])}."
            if prefix.startswith(f"{key}."):
                return f"{path}, line {number}"
        elif (name := re.match(_ASSIGNMENT, line)) and key == prefix + _without_quotes(name[1]):
            return f"{path}, line {number}"
    return path


def _without_quotes(name: str) -> str:
    return re.sub(r"""["']""", "", name.strip())


def setting_error(path: str, key: str, message: str, hint: str) -> BadConfiguration:
    """Return the error for an invalid setting in the file at `path`. `key` is the full dotted name."""
    return BadConfiguration(f"in {locate(path, key)}, {message}", hint=hint)


def check_keys(path: str, name: str, table: Iterable[str], known: Collection[str], hint: str) -> None:
    """Raise BadConfiguration if the table [name] has an unknown key. An empty `name` is the top level."""
    for key in table:
        if key not in known:
            setting = f"{name}.{key}" if name else key
            raise setting_error(path, setting, f"there is an unknown setting {setting!r}", hint)


def resolve_path(config: str, value: str) -> str:
    """Resolve a path setting relative to the file `config`, after stripping whitespace and expanding `~`.

    A file or ledger that exists only at the literal value, relative to the current directory, stays in use.
    Otherwise a node with such a ledger would silently become a new voter.
    """
    path = os.path.join(os.path.dirname(os.path.abspath(config)), expand_home(value.strip()))
    return value if is_in_use(value) and not is_in_use(path) else path


def _syntax_hint(line: str) -> str:
    invisible = invisible_in(line)
    if invisible is not None:
        return f"the line contains an invisible character, {invisible}: retype the line"
    return next((hint for pattern, hint in _SYNTAX_HINTS if re.search(pattern, line)), _DEFAULT_SYNTAX_HINT)
