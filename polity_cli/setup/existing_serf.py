"""Makes `polity init` and `polity join` use the Serf agent that already runs on this machine.

If they overlooked it, they would create the key and the files of a second cluster.
"""

import os
from typing import NamedTuple

from polity_cli.core.config.environment import variable
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings, load
from polity_cli.errors import BadConfiguration, SerfUnreachable
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.connection import parse_address
from polity_cli.serf.listener import account_name
from polity_cli.serf.process import process_at, running_agents
from polity_cli.system.shell import shell_line


class SerfAccess(NamedTuple):
    """The Serf RPC settings from the operator's options and environment. None means not given."""

    rpc_addr: str | None = None
    rpc_auth: str | None = None
    rpc_user: str | None = None

    @classmethod
    def of(cls, rpc_addr: str | None, rpc_auth_file: str | None) -> SerfAccess:
        """Read the options and the environment. Raises BadConfiguration.

        SERF_RPC_AUTH is not needed, because root reads the token from Serf's own files.
        """
        return cls(
            rpc_addr or variable(os.environ, "SERF_RPC_ADDR") or None,
            load(rpc_auth_file=rpc_auth_file, config=os.devnull, environ={}).rpc_auth,
            variable(os.environ, "POLITY_RPC_USER") or None,
        )

    def complete(self, settings: Settings, *, has_address: bool) -> Settings:
        """Return the settings with these values filled in where polity.toml does not set them.

        The file takes precedence, because polity's units see neither these options nor this environment.
        Raises BadConfiguration if the file contradicts them.
        """
        if has_address and self._differs_from(settings.rpc_addr):
            raise BadConfiguration(
                f"you specified the Serf agent at {self.rpc_addr}, but "
                f"{settings.file_with('rpc_addr')} has {settings.rpc_addr}",
                hint="correct rpc_addr in that file, or leave out --rpc-addr and SERF_RPC_ADDR",
            )
        if self.rpc_auth and settings.rpc_auth not in (None, self.rpc_auth):
            raise BadConfiguration(
                f"this node already has a different RPC token in {settings.rpc_auth_file}",
                hint="correct that file, and leave out --rpc-auth-file",
            )
        if self.rpc_addr and not has_address and process_at(self.rpc_addr):
            settings = settings._replace(rpc_addr=self.rpc_addr)
        return settings._replace(
            rpc_auth=settings.rpc_auth or self.rpc_auth, rpc_user=settings.rpc_user or self.rpc_user
        )

    def check_found(self, rpc_addr: str) -> None:
        """Raise SerfUnreachable if the Serf agent at `rpc_addr` is not the one that the operator named."""
        if self._differs_from(rpc_addr):
            raise SerfUnreachable(
                f"no Serf agent of this machine listens at {self.rpc_addr}; nothing was changed",
                hint="start it first. To set up a new one, leave out --rpc-addr and SERF_RPC_ADDR",
            )

    def _differs_from(self, rpc_addr: str) -> bool:
        """Return whether the operator named another agent. One agent can have several host names."""
        if self.rpc_addr is None:
            return False
        host, port = parse_address(self.rpc_addr)
        other_host, other_port = parse_address(rpc_addr)
        is_same_host = host in (other_host, "localhost", "127.0.0.1") or process_at(self.rpc_addr) is not None
        return port != other_port or not is_same_host


def check_no_other_serf(rpc_addr: str, config_path: str) -> None:
    """Raise BadConfiguration if a Serf agent runs elsewhere than at `rpc_addr`, where nothing answers.

    That is the usual case with sudo, which removes SERF_RPC_ADDR from the environment.
    """
    for process in running_agents():
        config = read_serf_config(rpc_addr, int(process.name))
        address = config.text("rpc_addr") or DEFAULT_RPC_ADDR
        if address != rpc_addr:
            raise BadConfiguration(
                f"a Serf agent of the user {account_name(config.uid or 0) or config.uid} already runs on "
                f"this machine, with its RPC at {address}; nothing was changed",
                hint=f"to use it, add `{shell_line(['--rpc-addr', address])}`. To set up a separate Serf "
                f'cluster instead, write rpc_addr = "{rpc_addr}" into {config_path}',
            )
