"""Parses and builds the command line of an installed agent, which is where its options are kept."""

import os
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.config.environment import DEFAULT_NAMESPACE, config_paths, own_config_path, variable
from polity_cli.core.config.merge import MergedConfig, merge_files
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, VARIABLES, Settings, load
from polity_cli.system.shell import shell_line

type Options = dict[str, str]
"""The agent's options by their names in `load`, and also "vote" (whose value is empty) and "expect"."""
PATHS = "config", "state_dir", "rpc_auth_file"
_SETTINGS = "zone", "namespace", "rpc_addr", *PATHS
_WITH_VALUE = "expect", *_SETTINGS


class AgentCommand(NamedTuple):
    """A `polity agent` command, and its variables."""

    options: Options
    environ: Mapping[str, str]

    @property
    def namespace(self) -> str:
        return self.explicit("namespace") or DEFAULT_NAMESPACE

    @property
    def rpc_addr(self) -> str:
        return self.explicit("rpc_addr") or DEFAULT_RPC_ADDR

    @property
    def config_files(self) -> tuple[str, ...]:
        return config_paths(self.options.get("config"), self.environ)

    @property
    def own_file(self) -> str:
        """The configuration file in which this command's settings can be saved."""
        return self.options.get("config") or own_config_path(self.config_files, self.environ)

    def saved(self) -> MergedConfig:
        """Return what the configuration files contain. Raises BadConfiguration."""
        return merge_files(filter(os.path.exists, self.config_files))

    def explicit(self, key: str) -> str:
        """Return a setting, or "" if it has its default. Unlike `settings`, this needs no RPC token."""
        given = self.options.get(key) or variable(self.environ, VARIABLES[key])
        return given or self.saved().values.get(key, "")

    def settings(self) -> Settings:
        """Return the settings that this command uses. Raises BadConfiguration and BadInput."""
        return load(**{key: self.options.get(key) for key in _SETTINGS}, environ=self.environ)

    def location(self) -> Settings:
        """Return the settings that locate the agent and its votes, even if the token's file is gone."""
        options = self.options | {"rpc_auth_file": ""}
        settings = AgentCommand(options, {**self.environ, "SERF_RPC_AUTH": "unused"}).settings()
        return settings._replace(rpc_auth=None)


def polity_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that can change polity's settings."""
    prefixes = "POLITY_", "SERF_RPC_", "XDG_CONFIG_HOME", "XDG_STATE_HOME"
    return {name: value for name, value in environ.items() if value and name.startswith(prefixes)}


def parse_options(arguments: Sequence[str], folder: str) -> Options:
    """Parse the words after `polity agent`, of a command that runs in `folder`. Raises ValueError."""
    options: Options = {}
    words = iter(arguments)
    for word in words:
        name, equals, value = word.partition("=")
        key = name.removeprefix("--").replace("-", "_")
        if word == "--vote":
            options["vote"] = ""
        elif name.startswith("--") and key in _WITH_VALUE:
            options[key] = value if equals else next(words, "")
        elif word != "--detach":
            raise ValueError(word)
    if not options.get("expect", "0").isdecimal():
        raise ValueError(options["expect"])
    return with_absolute_paths(options, folder)


def with_absolute_paths(options: Options, folder: str) -> Options:
    paths = {key: os.path.expanduser(options[key]) for key in PATHS if options.get(key)}
    return options | {key: os.path.normpath(os.path.join(folder, path)) for key, path in paths.items()}


def arguments_of(options: Options) -> list[str]:
    """Return the words that `parse_options` turns into these options."""
    words = ["--vote"] if "vote" in options else []
    for key in _WITH_VALUE:
        if options.get(key):
            words += [f"--{key.replace('_', '-')}", options[key]]
    return words


def install_command(options: Options) -> str:
    """Return the command that installs an agent with these options, for a hint."""
    return shell_line(["polity", "agent", "--install", *arguments_of(options)])


def command_of_process(pid: int) -> AgentCommand | None:
    """Return the command of a running agent, or None if it cannot be read."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as cmdline, open(f"/proc/{pid}/environ", "rb") as environ:
            words = os.fsdecode(cmdline.read()).split("\0")[:-1]
            assignments = [text.partition("=") for text in os.fsdecode(environ.read()).split("\0")]
        options = parse_options(words[words.index("agent") + 1 :], os.readlink(f"/proc/{pid}/cwd"))
    except OSError, ValueError:
        return None
    return AgentCommand(options, {name: value for name, _, value in assignments})
