"""Merges the system's configuration file with the user's.

Root can create the system's file at any time, and the Debian package does, so that must not turn off a user's
settings. Tables are replaced whole, because their keys depend on each other.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from polity_cli.core.config.file import read_config
from polity_cli.core.consensus.names import composed

NODE_KEYS = "rpc_addr", "rpc_auth_file", "rpc_user", "state_dir", "namespace"
"""The keys that select the node. The system's file wins, so that all users reach the node that it names."""


class MergedConfig(NamedTuple):
    """The settings of several files, as in `ConfigFile`.

    `sources` has the path of the file that supplies each key or table, such as "zone" or "roles.web".
    """

    values: dict[str, str]
    tables: dict[str, dict[str, object]]
    sources: dict[str, str]


def merge_files(paths: Iterable[str], ignored: Collection[tuple[str, str]] = ()) -> MergedConfig:
    """Read the files that `config_paths` has selected. Raises BadConfiguration.

    `ignored` has the path and the key of each setting to leave out.
    """
    merged = MergedConfig({}, {}, {})
    for path in paths:
        values, tables = read_config(path)
        values = {key: value for key, value in values.items() if (path, key) not in ignored}
        for key in merged.values.keys() & NODE_KEYS:
            values.pop(key, None)
        own_roles = tables.pop("roles", {})
        own_names = set(map(composed, own_roles))
        earlier_roles = merged.tables.get("roles", {})
        roles = {name: table for name, table in earlier_roles.items() if composed(name) not in own_names}
        merged.values.update(values)
        merged.tables.update(tables, roles=roles | own_roles)
        for key in (*values, *tables, *(f"roles.{name}" for name in own_names)):
            merged.sources[key] = path
    return merged
