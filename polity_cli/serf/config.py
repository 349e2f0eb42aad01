"""The configuration of the local Serf agent, which its RPC does not show."""

import glob
import json
import os
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from polity_cli.serf.process import process_at

DEFAULT_DIRECTORY = "/etc/serf"
COMMAND_LINE = "Serf's command line"
_OPTIONS = {
    "-node": "node_name",
    "-bind": "bind",
    "-iface": "interface",
    "-advertise": "advertise",
    "-discover": "discover",
    "-encrypt": "encrypt_key",
    "-keyring-file": "keyring_file",
    "-rpc-addr": "rpc_addr",
    "-snapshot": "snapshot_path",
    "-tags-file": "tags_file",
}
_LIST_OPTIONS = {"-join": "start_join", "-retry-join": "retry_join", "-event-handler": "event_handlers"}


class SerfConfig(NamedTuple):
    """Serf's settings by their source, a file or `COMMAND_LINE`. Later sources override earlier sources.

    Serf reads every JSON file in `directory`, which is empty if Serf has no such directory. `unreadable` has
    the error for each file that is not among the sources.
    """

    directory: str
    sources: dict[str, dict[str, Any]]
    unreadable: dict[str, str]

    def text(self, key: str) -> str:
        """Return the value of a setting, or "" if no source has the setting."""
        source = self.source_of(key)
        return str(self.sources[source][key]) if source else ""

    def source_of(self, key: str) -> str:
        return next((source for source, settings in reversed(self.sources.items()) if settings.get(key)), "")

    def entries(self, key: str) -> list[str]:
        """Return a setting that is a list. Serf joins the lists of all sources."""
        lists = (settings.get(key) for settings in self.sources.values())
        return [str(entry) for entries in lists if isinstance(entries, list) for entry in entries]

    def tags(self) -> dict[str, str]:
        """Return the tags with which Serf starts."""
        if tags_file := self.text("tags_file"):
            with suppress(OSError, ValueError, TypeError):
                return dict(json.loads(Path(tags_file).read_bytes()))
        tables = (settings.get("tags") for settings in self.sources.values())
        return {name: str(value) for tags in tables if isinstance(tags, dict) for name, value in tags.items()}

    def without(self, *sources: str) -> "SerfConfig":
        return self._replace(
            sources={name: rest for name, rest in self.sources.items() if name not in sources}
        )


def read_serf_config(rpc_addr: str, pid: int = 0, directory: str = DEFAULT_DIRECTORY) -> SerfConfig:
    """Read the options and files of the agent at `rpc_addr`, else of the process `pid`, else `directory`."""
    if process := process_at(rpc_addr) or (Path("/proc", str(pid)) if pid else None):
        with suppress(OSError):
            return _config_of(process)
    return _read(directory, _files_in(directory), {})


def _config_of(process: Path) -> SerfConfig:
    words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
    cwd = os.readlink(process / "cwd")
    directory = ""
    paths = []
    options: dict[str, Any] = {}
    for word, following in pairwise(words):
        option, _, value = word.replace("--", "-", word.startswith("--")).partition("=")
        value = value or following
        if option in ("-config-file", "-config-dir"):
            path = os.path.normpath(os.path.join(cwd, value))
            directory = path if os.path.isdir(path) else directory
            paths += _files_in(path) if path == directory else [path]
        elif option == "-tag":
            options.setdefault("tags", {}).update([value.partition("=")[::2]])
        elif option in _LIST_OPTIONS:
            options.setdefault(_LIST_OPTIONS[option], []).append(value)
        elif option in _OPTIONS:
            options[_OPTIONS[option]] = value
    return _read(directory, paths, options)


def _files_in(directory: str) -> list[str]:
    return sorted(glob.glob(f"{glob.escape(directory)}/*.json"))


def _read(directory: str, paths: list[str], options: dict[str, Any]) -> SerfConfig:
    sources, unreadable = {}, {}
    for path in paths:
        try:
            sources[path] = dict(json.loads(Path(path).read_bytes()))
        except (OSError, ValueError, TypeError) as error:
            unreadable[path] = str(error)
    return SerfConfig(directory, sources | {COMMAND_LINE: options}, unreadable)


def peers_in_snapshot(path: str) -> list[str]:
    """Return the addresses of the nodes that were alive when Serf last wrote its snapshot."""
    alive: dict[str, str] = {}
    with suppress(OSError):
        for line in Path(path).read_text(errors="replace").splitlines():
            kind, _, rest = line.partition(": ")
            if kind == "alive":
                name, _, address = rest.rpartition(" ")
                alive[name] = address
            elif kind == "not-alive":
                alive.pop(rest, None)
    return list(alive.values())
