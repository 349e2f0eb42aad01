"""Finds what already starts an agent on this node: the user's cron entries and units, or root's setup."""

import os
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.agent.install import unit
from polity_cli.agent.install.command import AgentCommand, Options, polity_variables
from polity_cli.agent.install.crontab import CronEntry, Crontab
from polity_cli.agent.restart import redirect_of
from polity_cli.core.config.agent_records import has_ledger, rpc_port
from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.environment import SYSTEM_CONFIG
from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration, BadInput, Unfit
from polity_cli.jobs.schedulers.cron.cron_daemon import default_environment
from polity_cli.serf.config import read_serf_config
from polity_cli.system.crontab import read_crontab


class Installation(NamedTuple):
    """What this user has installed for one namespace.

    `commands` are those of `entries` and of the unit. If the crontab could not be read, it is empty, and
    `cron_error` has the reason. `others` are the commands of the user's other agents.
    """

    namespace: str
    commands: list[AgentCommand]
    entries: list[CronEntry]
    crontab: Crontab
    cron_error: Unfit | None
    others: list[AgentCommand]

    @property
    def cron_variables(self) -> dict[str, str]:
        """The variables that the crontab sets for the agent's entries."""
        return self.crontab.variables(self.entries[0].line if self.entries else None)

    @property
    def in_cron(self) -> AgentCommand:
        """What the user's own cron entries run with."""
        return AgentCommand({}, polity_variables(self.cron_variables))

    def agent_environment(self) -> dict[str, str]:
        """Return the environment in which cron will start the agent."""
        inline = self.entries[0].variables if self.entries else {}
        return default_environment() | self.cron_variables | inline

    @property
    def command(self) -> AgentCommand:
        """All installed commands as one. If they disagree, the highest --expect is the safe one."""
        options: Options = {}
        environ: dict[str, str] = {}
        for command in sorted(self.commands, key=lambda command: int(command.options.get("expect", 0))):
            options |= command.options
            environ |= command.environ
        return AgentCommand(options, environ)


def find_installation(request: AgentCommand) -> Installation:
    """Return the installation that a request refers to, which may be empty. Raises Unfit and BadInput.

    A request without a namespace refers to the user's only agent, so that a repetition starts no second one.
    """
    text, cron_error = "", None
    try:
        text = read_crontab()
    except Unfit as error:
        cron_error = error
    crontab = Crontab(text)
    everything = [*(entry.command for entry in crontab.entries), *unit.installed_commands()]

    def namespace_of(command: AgentCommand) -> str:
        is_requested = command.namespace == request.explicit("namespace")
        return command.namespace if is_requested else meant_namespace(command)

    namespace = request.namespace
    namespaces = sorted(set(map(namespace_of, everything)))
    if namespaces and namespace not in namespaces and not request.explicit("namespace"):
        namespace = _only(namespaces, "--namespace")
    commands = [command for command in everything if namespace_of(command) == namespace]
    addresses = {rpc_port(command.rpc_addr): command.rpc_addr for command in commands}
    if len(addresses) > 1:
        address = addresses.get(rpc_port(request.rpc_addr)) or _only(list(addresses.values()), "--rpc-addr")
        commands = [command for command in commands if rpc_port(command.rpc_addr) == rpc_port(address)]
    entries = [entry for entry in crontab.entries if entry.command in commands]
    others = [command for command in everything if command not in commands]
    return Installation(namespace, commands, entries, crontab, cron_error, others)


def meant_namespace(command: AgentCommand) -> str:
    """Return a command's namespace, or the shell's if `--detach` refuses the command for lacking that."""
    namespace, _ = redirect_of(command.namespace, command.rpc_addr)
    return namespace if namespace and not has_votes(command) else command.namespace


def has_votes(command: AgentCommand) -> bool:
    with suppress(BadConfiguration):
        return has_ledger(command.location().state_dir, command.namespace)
    return False


def other_setup(wanted: AgentCommand) -> str:
    """Describe the setup that is responsible for this node's agent instead, or return "".

    That includes the address in the configuration file, which an installation would replace.
    """
    addresses = dict.fromkeys((wanted.rpc_addr, AgentCommand({}, {}).rpc_addr))
    return next(filter(None, (_other_setup_at(wanted.namespace, address) for address in addresses)), "")


def _other_setup_at(namespace: str, rpc_addr: str) -> str:
    # An ordinary user may be unable to read the RPC token of such a node, so its settings are not loaded.
    settings = load(namespace=namespace, rpc_addr=rpc_addr, config=os.devnull, environ={})
    found = enabled_unit(settings)
    if found and not (found == unit.unit_for(namespace) and unit.is_installed(found)):
        return f"this node is already set up, and the systemd unit {found.name} runs its agent"
    system = AgentCommand({"config": SYSTEM_CONFIG}, {})
    if (system.namespace, rpc_port(system.rpc_addr)) == (namespace, rpc_port(rpc_addr)):
        directory = read_serf_config(rpc_addr).directory
        if directory and os.path.exists(os.path.join(directory, "polity-node.json")):
            return "`polity init` or `polity join` has set up this node"
    return ""


def _only(values: Sequence[str], option: str) -> str:
    if len(values) > 1:
        raise BadInput(
            f"nothing was changed, because you have several agents: {', '.join(values)}",
            hint=f"select one with {option}",
        )
    return values[0]
