"""Tells which cluster a job or managed service on this machine belongs to."""

from collections.abc import Mapping

from polity_cli.core.config.agent_records import rpc_port
from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.config.settings import Settings, load
from polity_cli.errors import PolityError

_LOCATION = "rpc_addr", "rpc_auth_file", "state_dir", "namespace", "config"


def is_for_cluster(options: Mapping[str, str], settings: Settings) -> bool:
    """Return whether a unit with these options belongs to the cluster that `settings` refer to.

    A machine may have agents of several namespaces, or those of `polity demo`.
    """
    location = {name: value for name, value in options.items() if name in _LOCATION}
    try:
        unit_settings = load(**location, environ={})
    except PolityError:  # a broken file must not make the unit vanish
        return location.get("namespace", settings.namespace) == settings.namespace
    is_same_serf = rpc_port(unit_settings.rpc_addr) == rpc_port(settings.rpc_addr)
    return is_same_serf and unit_settings.namespace == settings.namespace


def cluster_of(options: Mapping[str, str]) -> tuple[str, str]:
    """Return the namespace and the RPC address that a unit with these options uses, as far as is known."""
    location = {name: value for name, value in options.items() if name in _LOCATION}
    try:
        settings = load(**location, environ={})
    except PolityError:
        return location.get("namespace", DEFAULT_NAMESPACE), location.get("rpc_addr", "")
    return settings.namespace, settings.rpc_addr
