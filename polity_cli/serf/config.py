"""Reads the configuration of the local Serf agent, which is not available through RPC.

The rules are those of `serf agent`, in cmd/serf/command/agent/{command,config}.go of Serf's source.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from polity_cli.serf.process import process_at, user_of

DEFAULT_DIRECTORY = "/etc/serf"
GOSSIP_PORT = 7946
COMMAND_LINE = "Serf's command line"
_STRING_OPTIONS = {
    "node": "node_name",
    "role": "role",
    "bind": "bind",
    "iface": "interface",
    "advertise": "advertise",
    "discover": "discover",
    "encrypt": "encrypt_key",
    "keyring-file": "keyring_file",
    "rpc-addr": "rpc_addr",
    "snapshot": "snapshot_path",
    "tags-file": "tags_file",
    "log-level": "log_level",
    "retry-interval": "retry_interval",
}
_LIST_OPTIONS = {"join": "start_join", "retry-join": "retry_join", "event-handler": "event_handlers"}
_SWITCH_OPTIONS = {"rejoin": "rejoin_after_leave", "replay": "replay_on_join"}
_SWITCHES = (*_SWITCH_OPTIONS, "syslog", "disable-compression", "mdns-disable-ipv4", "mdns-disable-ipv6")
"""The options that take no value. Every other option consumes the next argument, whatever it looks like."""
_PATH_SETTINGS = ("keyring_file", "snapshot_path", "tags_file")
_OWN_DESCRIPTORS = ("/dev/stdin", "/dev/fd/", "/proc/self/")
"""Paths that resolve to a different file in each process."""


class SerfConfig(NamedTuple):
    """Serf's settings by their source, a file or `COMMAND_LINE`. Later sources override earlier sources.

    Serf reads every JSON file in `directory`, which is empty if Serf has no such directory. `unreadable` has
    the error for each file that is not among the sources. `cwd`, `uid` and `command` are those of Serf's
    process.
    """

    directory: str
    sources: dict[str, dict[str, Any]]
    unreadable: dict[str, str]
    cwd: str = "/"
    uid: int | None = None
    command: tuple[str, ...] = ()

    def text(self, key: str) -> str:
        """Return a setting's value as another process must use it, or "" if no source has the setting."""
        if not (source := self.source_of(key)):
            return ""
        value = str(self.sources[source][key])
        if key == "rpc_addr" and value.startswith(":"):  # Serf listens at all addresses
            return f"127.0.0.1{value}"
        return os.path.join(self.cwd, value) if key in _PATH_SETTINGS else value

    def source_of(self, key: str) -> str:
        """Return the source whose value takes effect. An empty string or `false` does not override."""
        return next((source for source, settings in reversed(self.sources.items()) if settings.get(key)), "")

    def entries(self, key: str) -> list[str]:
        """Return a setting that is a list. Serf joins the lists of all sources."""
        return [entry or "" for settings in self.sources.values() for entry in settings.get(key, [])]

    def tags(self) -> dict[str, str]:
        """Return the tags with which Serf starts."""
        if tags_file := self.text("tags_file"):
            with suppress(OSError, ValueError, TypeError):
                return dict(json.loads(Path(tags_file).read_bytes()))
        tables = (settings.get("tags", {}) for settings in self.sources.values())
        tags = {name: value or "" for table in tables for name, value in table.items()}
        return tags | {"role": role} if (role := self.text("role")) else tags

    def without(self, *sources: str) -> SerfConfig:
        return self._replace(
            sources={name: rest for name, rest in self.sources.items() if name not in sources}
        )


def read_serf_config(rpc_addr: str, pid: int = 0, directory: str = DEFAULT_DIRECTORY) -> SerfConfig:
    """Read the options and configuration files of the Serf agent at `rpc_addr`.

    If its process cannot be found, use the process `pid`, or else the files in `directory`.
    """
    if process := process_at(rpc_addr) or (Path("/proc", str(pid)) if pid else None):
        with suppress(OSError):
            return _config_of(process)
    return _read(directory, [directory] if os.path.isdir(directory) else [], {})


def _config_of(process: Path) -> SerfConfig:
    args = os.fsdecode((process / "cmdline").read_bytes()).removesuffix("\0").split("\0")
    cwd = os.readlink(process / "cwd")
    paths = []
    options: dict[str, Any] = {}
    for option, value in _options(args[args.index("agent") + 1 if "agent" in args else 1 :]):
        if option in ("config-file", "config-dir"):  # either takes a file or a directory
            path = Path(cwd, value)
            paths.append(str(path.resolve() if ".." in path.parts else path))
        elif option == "tag":
            options.setdefault("tags", {}).update([value.partition("=")[::2]])
        elif option in _SWITCH_OPTIONS:
            options[_SWITCH_OPTIONS[option]] = value.lower() not in ("0", "f", "false")
        elif option in _LIST_OPTIONS:
            options.setdefault(_LIST_OPTIONS[option], []).append(value)
        elif option in _STRING_OPTIONS:
            options[_STRING_OPTIONS[option]] = value
    directory = next(filter(os.path.isdir, reversed(paths)), "")
    return _read(directory, paths, options)._replace(cwd=cwd, uid=user_of(process), command=tuple(args))


def _options(args: list[str]) -> Iterator[tuple[str, str]]:
    """Yield options and their values like Go's `flag` package, stopping at the first non-option."""
    rest = iter(args)
    for arg in rest:
        if arg in ("-", "--") or not arg.startswith("-"):
            return
        option, has_value, value = arg.lstrip("-").partition("=")
        yield option, value if has_value or option in _SWITCHES else next(rest, "")


def _read(directory: str, paths: list[str], options: dict[str, Any]) -> SerfConfig:
    sources: dict[str, dict[str, Any]] = {}
    unreadable = {}
    for path in paths:
        try:
            files = _files_in(path) if os.path.isdir(path) else [path]
        except OSError as error:
            files, unreadable[path] = [], str(error)
        for file in files:
            sources.pop(file, None)  # a file that Serf reads twice overrides those in between
            try:
                sources[file] = _settings_in(file)
            except (OSError, ValueError) as error:
                unreadable[file] = str(error)
    return SerfConfig(directory, sources | {COMMAND_LINE: options}, unreadable)


def _files_in(directory: str) -> list[str]:
    """Return the JSON files in a directory in sorted order, including hidden files."""
    with os.scandir(directory) as entries:
        files = [e.path for e in entries if e.name.endswith(".json") and not e.is_dir(follow_symlinks=False)]
    return sorted(files, key=os.fsencode)


def _settings_in(file: str) -> dict[str, Any]:
    """Parse a file as Serf does, ignoring key case, null settings and anything after the first value."""
    if file.startswith(_OWN_DESCRIPTORS) or Path(file).is_fifo():
        raise ValueError("only Serf can read this input")
    text = Path(file).read_text(encoding="utf-8", errors="replace")
    document, _ = json.JSONDecoder().raw_decode(text, len(text) - len(text.lstrip(" \t\r\n")))
    if not isinstance(document, dict | None):
        raise ValueError("the file must have the form {...}")
    settings = {key.lower(): value for key, value in (document or {}).items() if value is not None}
    for key, value in settings.items():
        if key == "tags":
            form, texts = '{"name": "text"}', [*value.values()] if isinstance(value, dict) else None
        elif key in _LIST_OPTIONS.values():
            form, texts = '["text"]', value if isinstance(value, list) else None
        else:
            form, texts = '"text"', [value] if key in (*_STRING_OPTIONS.values(), "rpc_auth") else []
        if texts is None or not all(isinstance(entry, str | None) for entry in texts):
            raise ValueError(f"{key} must have the form {form}")
    return settings
