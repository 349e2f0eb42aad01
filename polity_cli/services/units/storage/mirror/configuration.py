"""Reads DRBD's configuration through its own tools, even if another resource's file has an error.

drbdadm refuses to work while any file has an error. The kernel runs every handler through drbdadm, so an
unfinished second resource would prevent both failover and resync. In that case polity gives drbdadm a
*fallback file*: the main file, without the includes of other resources.
"""

import os
import re
import tempfile
from collections.abc import Iterator
from glob import glob
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.services.units.storage.mirror import drbd, handler
from polity_cli.system.unit_files import read

MAIN_FILES = tuple(f"/etc/drbd{suffix}.conf" for suffix in ("-84", "-83", "-82", "-08", ""))
"""drbdadm uses the first of these that exists."""
REGISTRY = "/var/run/drbd"
"""Here drbdadm links each resource to the file that it reads when the kernel calls a handler."""
_TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|#.*|[{};]|[^\s{};]+')


class ConfigSection(NamedTuple):
    """A section of drbd.conf(5), which is enclosed in braces."""

    title: list[str]
    statements: list[list[str]]
    sections: list[ConfigSection]

    def named(self, *keywords: str) -> list[ConfigSection]:
        return [section for section in self.sections if section.title[0] in keywords]

    def options(self) -> dict[str, str]:
        """Return the options at any depth. An inner one overrides an outer one.

        If a handler is repeated, drbdadm runs the first. It passes other repeated options on to the kernel,
        which uses the last. `drbdadm dump` has already replaced aliases such as `outdate-peer`.
        """
        statements = reversed(self.statements) if self.title == ["handlers"] else self.statements
        options = {name: " ".join(values) or "yes" for name, *values in statements}
        for section in self.sections:
            options |= section.options()
        return options


class Fallback(NamedTuple):
    """A fallback file, and drbdadm's error about the complete configuration."""

    path: str
    error: str


def in_kernel() -> ConfigSection:
    """Return the settings that the kernel is using. Raises Unfit."""
    return _parse(drbd.run("drbdsetup", "show", "all", "--show-defaults") if drbd.status() else "")


def in_files(fallback: Fallback | None = None) -> ConfigSection:
    """Return the settings in DRBD's files. Raises Unfit."""
    # Without --dry-run, the dump fails while an address is missing, and does not expand inherited options.
    return _parse(drbd.run("drbdadm", "dump", "--dry-run", *drbdadm_options(fallback)))


def drbdadm_options(fallback: Fallback | None) -> list[str]:
    """Return the options that make drbdadm read the fallback file, if there is one."""
    return [f"--config-file={fallback.path}"] if fallback else []


def is_fallback_registered(resource: str) -> bool:
    """Return whether drbdadm reads a fallback file when the kernel calls a handler of this resource."""
    target = os.path.realpath(f"{REGISTRY}/drbd-resource-{resource}.conf")
    return target.startswith(f"{handler.FOLDER}/")


def write_fallback(device: str, resource: str) -> str:
    """Write a fallback file and return its path. `resource` is empty if only the device is known.

    Raises OSError, or Unfit if it is unclear which file defines the resource.
    """
    main_file = os.path.realpath(next(filter(os.path.exists, MAIN_FILES), MAIN_FILES[-1]))
    statements = list(_top_level_statements(main_file))
    included = [*_included_by(statement, main_file) for statement in statements]
    own_file = _own_file([main_file, *included], device, resource)
    needed = {own_file, *filter(_has_shared_settings, included)}
    lines = []
    for statement in statements:
        if statement[0] != "include":
            lines.append(" ".join(statement))
        lines += [f'include "{path}";' for path in _included_by(statement, main_file) if path in needed]
    folder = f"{handler.FOLDER}/.fallback"
    os.makedirs(folder, exist_ok=True)
    # Several processes may write this at once. Only root can read it, since it may hold a shared secret.
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        with open(f"{scratch}/new", "wb") as file:
            os.fchmod(file.fileno(), 0o600)
            file.write(os.fsencode("\n".join([*lines, ""])))
        path = f"{folder}/{os.path.basename(own_file)}"
        os.replace(file.name, path)
    return path


def _own_file(paths: list[str], device: str, resource: str) -> str:
    """Return the file that defines the resource.

    This searches the text of the files, so that a valid draft is never used in place of a file with an error.
    """
    if resource:
        candidates = [path for path in paths if resource in _resources_in(path)]
    else:
        candidates = [path for path in paths if _mentions(path, device)]
    names = {*_resources_in(path) for path in candidates}
    if len(candidates) > 1 and len(names) == 1:  # a fresh copy of r0.res still defines r0
        candidates = [path for path in candidates if _is_named_after_resource(path)]
    if len(candidates) != 1:
        raise Unfit(f"it is unclear which file defines {resource or device}")
    return candidates[0]


def _resources_in(path: str) -> list[str]:
    statements = _top_level_statements(path)
    return [words[1].strip('"') for words in statements if words[0] == "resource" and len(words) > 1]


def _is_named_after_resource(path: str) -> bool:
    return os.path.basename(path).removesuffix(".res") in _resources_in(path)


def _mentions(path: str, device: str) -> bool:
    text = " ".join(token.strip('"') for token in _tokens(read(path)))
    return f" {device} " in text or f" minor {device.removeprefix('/dev/drbd')} " in text


def _has_shared_settings(path: str) -> bool:
    return any(words[0] in ("global", "common", "include") for words in _top_level_statements(path))


def _included_by(statement: list[str], main_file: str) -> list[str]:
    match statement:
        case ["include", pattern, ";"]:
            return sorted(glob(os.path.join(os.path.dirname(main_file), pattern.strip('"'))))
    return []


def _top_level_statements(path: str) -> Iterator[list[str]]:
    """Yield the tokens of each outermost statement or section. The file need not be valid."""
    depth = 0
    statement: list[str] = []
    for token in _tokens(read(path)):
        statement.append(token)
        if token == "{":
            depth += 1
        elif token == "}":
            depth -= 1
        if depth <= 0 and token in (";", "}"):
            yield statement
            statement = []
    if statement:
        yield statement


def _tokens(text: str) -> list[str]:
    return [token for token in _TOKEN.findall(text) if not token.startswith("#")]


def _parse(text: str) -> ConfigSection:
    """Read the output of `drbdadm dump` or `drbdsetup show`, which have checked the syntax."""
    open_sections = [ConfigSection([], [], [])]
    words: list[str] = []
    for token in _tokens(text):
        if token == "{":
            section = ConfigSection(words, [], [])
            open_sections[-1].sections.append(section)
            open_sections.append(section)
            words = []
        elif token == ";":
            open_sections[-1].statements.append(words)
            words = []
        elif token == "}":
            open_sections.pop()
        else:
            words.append(token.strip('"'))
    return open_sections[0]
