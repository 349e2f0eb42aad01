"""Reads and writes systemd's unit files, and quotes the commands in them."""

import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import files

DROP_IN = "zz-polity.conf"
"""systemd reads drop-ins in the order of their names, and the last one wins."""
_SPECIAL = {"%": "%%", "$": "$$", '"': '\\"', "\\": "\\\\"}
_ESCAPE = re.compile(rb"\\x(?P<hex>[0-9a-f]{2})|\\.|%%|\$\$")


class FileChanges(NamedTuple):
    """The text of each file to write, by its path, and the files to delete."""

    written: Mapping[str, str]
    deleted: list[str]
    private: Collection[str] = ()
    """The written files that only root may read, and whose text is never shown."""

    @property
    def paths(self) -> list[str]:
        return [*self.written, *self.deleted]


def apply(changes: FileChanges) -> None:
    """Write the files, and then delete the others. Raises Unfit."""
    umask = os.umask(0o022)  # every user may run `systemctl cat`
    try:
        for path, text in changes.written.items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            if os.path.realpath(path) == os.devnull:  # the new file would inherit its world-writable mode
                os.unlink(path)
            files.replace(path, os.fsencode(text), 0o600 if path in changes.private else 0o644)
        for path in changes.deleted:
            os.unlink(path)
            if (folder := os.path.dirname(path)).endswith(".d") and not os.listdir(folder):
                os.rmdir(folder)
    except OSError as error:
        raise Unfit(
            f"cannot change {error.filename or 'a file'}: {error.strerror}",
            hint="check that the file system is writable and has free space (`df -h`), and run this "
            "command again",
        ) from None
    finally:
        os.umask(umask)


def read(path: str) -> str:
    """Return the text of a file, or "" if it cannot be read."""
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""


def command_line(args: Iterable[str]) -> str:
    """Quote arguments for ExecStart= so that systemd expands nothing. See systemd.service(5)."""
    return " ".join(map(_quoted, args))


def script_line(script: str, name: str, arguments: Iterable[str]) -> str:
    """Return a value for ExecStart= that contains a shell script line by line, without its comments."""
    lines = [line for line in script.splitlines() if line and not line.lstrip().startswith("#")]
    body = "".join(f"    {_escaped(line)} \\n\\\n" for line in lines)
    return f'/bin/sh -c "\\\n{body}    " {command_line([name, *arguments])}'


def args_of(line: str) -> list[str]:
    """Parse the output of `command_line` back into arguments."""
    args = re.findall(rb'"((?:[^"\\]|\\.)*)"|(\S+)', os.fsencode(line))
    return [os.fsdecode(bare or _ESCAPE.sub(_unescaped, quoted)) for quoted, bare in args]


def _unescaped(escape: re.Match[bytes]) -> bytes:
    if digits := escape["hex"]:
        return bytes.fromhex(digits.decode())
    return escape[0][1:]


def _quoted(arg: str) -> str:
    if re.fullmatch(r"[\w/.=@:-]+", arg, re.ASCII):
        return arg
    return f'"{_escaped(arg)}"'


def _escaped(text: str) -> str:
    parts = []
    for char in text:
        if char.isprintable():
            parts.append(_SPECIAL.get(char, char))
        else:
            parts += [f"\\x{byte:02x}" for byte in os.fsencode(char)]
    return "".join(parts)
