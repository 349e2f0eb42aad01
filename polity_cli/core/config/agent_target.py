"""Works out which node a `polity agent` serves from its settings or its command line, without asking Serf."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.config.environment import DEFAULT_NAMESPACE, config_paths, variable
from polity_cli.core.config.merge import merge_files
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.serf.connection import parse_address

_LOOPBACK_ALIASES = "localhost", "0.0.0.0"


class AgentTarget(NamedTuple):
    """A polity namespace, and the RPC address of a Serf agent."""

    namespace: str
    host: str
    port: int


def target_at(namespace: str, rpc_addr: str) -> AgentTarget:
    """Return the target for these settings. Names are not resolved, because DNS may hang. Raises BadInput."""
    host, port = parse_address(rpc_addr.strip())
    return AgentTarget(namespace, "127.0.0.1" if host in _LOOPBACK_ALIASES else host, port)


def target_of_command(words: Sequence[str], environ: Mapping[str, str], folder: str) -> AgentTarget | None:
    """Return the target of a command that runs in `folder`, or None if it is not a valid `polity agent`.

    A configuration file that this user cannot read counts as empty.
    """
    arguments = _agent_arguments(words)
    if arguments is None:
        return None

    names = config_paths(_option(arguments, "--config"), environ, environ.get("HOME", "/"))
    paths = [os.path.join(folder, name) for name in names]
    readable = [path for path in paths if os.path.isfile(path) and os.access(path, os.R_OK)]
    from_file = {}
    with suppress(BadConfiguration):
        from_file = merge_files(readable).values

    namespace = _option(arguments, "--namespace") or variable(environ, "POLITY_NAMESPACE")
    rpc_addr = _option(arguments, "--rpc-addr") or variable(environ, "SERF_RPC_ADDR")
    try:
        return target_at(
            namespace or from_file.get("namespace", DEFAULT_NAMESPACE),
            rpc_addr or from_file.get("rpc_addr", DEFAULT_RPC_ADDR),
        )
    except BadInput:
        return None


def _agent_arguments(words: Sequence[str]) -> Sequence[str] | None:
    for index, word in enumerate(words[:-1]):
        if os.path.basename(word) in ("polity", "polity_cli") and words[index + 1] == "agent":
            return words[index + 2 :]
    return None


def _option(arguments: Sequence[str], name: str) -> str | None:
    value = None
    for index, argument in enumerate(arguments):
        if argument.startswith(f"{name}="):
            value = argument.partition("=")[2]
        elif argument == name and index + 1 < len(arguments):
            value = arguments[index + 1]
    return value
