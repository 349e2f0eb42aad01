"""Checks whether this machine is the node that its files describe, or a clone of that node's disk.

The Debian package also runs this module as a start condition for Serf. On a clone, a Serf agent that binds
all addresses would join under the original's name, and Serf resolves that conflict by shutting one of the two
down.
"""

import os
import socket
import sys

from polity_cli.core.config.settings import Settings, load
from polity_cli.core.voter.identity import Identity
from polity_cli.doctor.address import configured_address, join_command
from polity_cli.errors import PolityError, Unfit
from polity_cli.serf.config import SerfConfig, read_serf_config
from polity_cli.system.interfaces import is_local


def identity_of(settings: Settings, config: SerfConfig) -> Identity:
    """Return the identity record for the node name in Serf's configuration."""
    return Identity(settings.state_dir, settings.namespace, config.text("node_name") or socket.gethostname())


def has_lost_address(config: SerfConfig) -> bool:
    address = configured_address(config)
    return address is not None and not is_local(address[0])


def suspected_clone_error(settings: Settings, config: SerfConfig) -> Unfit | None:
    """Return an error if this machine is, or may be, a clone.

    A machine without the node's address may also have been moved, or have inherited a dead machine's disk.
    Only the operator can tell, and Serf does not work there until they act.
    """
    identity, join = identity_of(settings, config), join_command(config)
    if error := identity.copy_error(join):
        return error
    if has_lost_address(config) and (change := identity.doubt()):
        return Unfit(
            f"this machine may be a copy of {identity.node}: it {change}, and does not have that node's "
            "address",
            hint=f"{identity.hint(join)}. Also pass the new address with --address",
        )
    return None


def main() -> int:
    """Exit with EX_CONFIG on a copy. Any other exit code lets Serf start."""
    try:
        settings = load(environ={})
    except PolityError:
        return 0  # the agent reports that
    config = read_serf_config(settings.rpc_addr)
    identity = identity_of(settings, config)
    if error := identity.copy_error(join_command(config)):
        by_hand = f"If it is not a copy, and you configured Serf yourself, move {identity.path} away"
        sys.stderr.write(f"polity: {error}\n  {error.hint}. {by_hand}\n")
        return os.EX_CONFIG
    return 0


if __name__ == "__main__":
    sys.exit(main())
