"""Defines the settings of a local cluster, and derives each node's Serf configuration and environment."""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from polity_cli.core.config.serf_handler import hook_path
from polity_cli.errors import Unfit
from polity_cli.system.programs import python_command, script_folder

type Voters = Literal["hook", "agent", "none", "non-voter"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of a local cluster.

    `voters` selects the program that votes: "hook", "agent", or "none" for nodes without the voter tag. A
    "non-voter" also lacks the tag, but runs `polity agent`.

    `handler` is the shell command of Serf's event handler, by default polity-hook. `agent_command` is an
    argument list. `env` overrides the environment of each process, and `serf_config` overrides the
    configuration of each Serf agent.
    """

    voters: Voters = "hook"
    namespace: str = "polity"
    rpc_auth: str | None = None
    handler: str | None = None
    agent_command: Sequence[str] = (*python_command(), "agent")
    log_level: str = "info"
    serf_config: Mapping[str, Any] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)

    def agent_config(self, name: str, *, bind_addr: str, rpc_addr: str, snapshot: Path) -> dict[str, Any]:
        """Return the JSON object for `serf agent -config-file`.

        Raises Unfit if polity-hook is needed but missing.
        """
        config: dict[str, Any] = {
            "node_name": name,
            "bind": bind_addr,
            "rpc_addr": rpc_addr,
            "snapshot_path": str(snapshot),
            "log_level": self.log_level,
        }
        if self.rpc_auth is not None:
            config["rpc_auth"] = self.rpc_auth
        if self.voters in ("hook", "agent"):
            config["tags"] = {self.namespace: "voter"}
        if self.voters == "hook":
            handler = self.handler if self.handler is not None else _installed_hook()
            config["event_handlers"] = [f"{kind}:{self.namespace}={handler}" for kind in ("query", "user")]
        return config | dict(self.serf_config)

    def environment(self, *, rpc_addr: str, state_dir: Path) -> dict[str, str]:
        """Return the environment in which commands, hook and agent use this node.

        Variables of Serf and polity are not inherited, so a developer's own settings do not affect tests.
        """
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("SERF_", "POLITY_"))}
        node_variables = {
            "PATH": os.pathsep.join([script_folder(), inherited.get("PATH", os.defpath)]),
            "SERF_RPC_ADDR": rpc_addr,
            "POLITY_STATE_DIR": str(state_dir),
            "POLITY_NAMESPACE": self.namespace,
            "POLITY_CONFIG": os.devnull,
            # Disable automatic changes to the voter list, unless `env` enables them.
            "POLITY_TEND": "0",
        }
        if "event_handlers" not in self.serf_config:  # no handler could miss a join
            node_variables["POLITY_JOIN_WAIT"] = "0"
        if self.rpc_auth is not None:
            node_variables["SERF_RPC_AUTH"] = self.rpc_auth
        return inherited | node_variables | dict(self.env)


def _installed_hook() -> str:
    path = hook_path()
    if path is None:
        raise Unfit(
            f"polity-hook is not installed next to {sys.executable} or in the PATH",
            hint=f"run `{shlex.quote(sys.executable)} -m pip install .` in polity's source directory",
        )
    return shlex.quote(path)
