"""Reads and writes systemd's unit files, and quotes the commands in them."""

import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import files

DROP_IN = "zz-polity.conf"
"""systemd reads drop-ins in the order of their names, and the last one wins."""


class Changes(NamedTuple):
    """The text of each file to write, by its path, and the files to delete."""

    written: Mapping[str, str]
    deleted: list[str]

    @property
    def paths(self) -> list[str]:
        return [*self.written, *self.deleted]


def apply(changes: Changes) -> None:
    umask = os.umask(0o022)  # every user may run `systemctl cat`
    try:
        for path, text in changes.written.items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            files.replace(path, os.fsencode(text), 0o644)
        for path in changes.deleted:
            os.unlink(path)
            if (folder := os.path.dirname(path)).endswith(".d") and not os.listdir(folder):
                os.rmdir(folder)
    except OSError as error:
        raise Unfit(
            f"cannot change {error.filename or 'a file'}: {error.strerror}",
            hint="correct that, and run this command again",
        ) from None
    finally:
        os.umask(umask)


def read(path: str) -> str:
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""


def command_line(words: Iterable[str]) -> str:
    """Words for ExecStart=, in which systemd expands nothing. See systemd.service(5)."""
    return " ".join(map(_quoted, words))


def words_of(line: str) -> list[str]:
    """The reverse of `command_line`."""

    def plain(found: re.Match[bytes]) -> bytes:
        return bytes.fromhex(found[1].decode()) if found[1] else found[0][1:]

    words = re.findall(rb'"((?:[^"\\]|\\.)*)"|(\S+)', os.fsencode(line))
    return [
        os.fsdecode(bare or re.sub(rb"\\x([0-9a-f]{2})|\\.|%%|\$\$", plain, quoted)) for quoted, bare in words
    ]


def _quoted(word: str) -> str:
    if re.fullmatch(r"[\w/.=@:-]+", word, re.ASCII):
        return word
    special = {"%": "%%", "$": "$$", '"': '\\"', "\\": "\\\\"}
    parts = (
        special.get(char, char) if char.isprintable() else "".join(f"\\x{n:02x}" for n in os.fsencode(char))
        for char in word
    )
    return f'"{"".join(parts)}"'
