"""Requires an RPC token, and gives a group and Serf's event handlers access to it.

`files.py` plans the token's files.
"""

import grp
import os
import pwd
import shutil
from contextlib import suppress

from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.environment import PATH
from polity_cli.setup.files import SetupChanges
from polity_cli.setup.machine import LocalMachine
from polity_cli.system import systemd
from polity_cli.system.shell import shell_line
from polity_cli.system.unit_files import read

_DROP_IN = f"{SERF_UNIT}.d/10-polity-token.conf"
_DROP_IN_HEADER = "# From polity, so that the `serf` command works in event handlers.\n"


def check_has_token(machine: LocalMachine) -> None:
    """Raise Unfit if a new node would use the operator's Serf agent, which accepts every local user."""
    has_token = machine.serf.has_token if machine.serf else bool(machine.config.text("rpc_auth"))
    if machine.is_foreign and machine.node_file not in machine.config.sources and not has_token:
        raise Unfit(
            "your Serf agent has no RPC token, so every local user could control the cluster and stop its "
            "services; nothing was changed",
            hint=f"{how_to_add_token(machine)}, and run this command again. Your other Serf clients then "
            "need the token too. To accept the risk instead, add --allow-no-token",
        )


def how_to_add_token(machine: LocalMachine) -> str:
    """Return the steps that add a token to the operator's Serf. No process has it as an argument."""
    path = os.path.join(machine.config.directory, "rpc-auth.json")
    save = shell_line(["install", "-m", "600", "-o", machine.serf_user, "/dev/stdin", path])
    return f"""as root, run `printf '{{"rpc_auth": "%s"}}' "$(serf keygen)" | {save}`, restart Serf"""


def create_group(machine: LocalMachine, changes: SetupChanges) -> None:
    """Create the token's group if it is missing, and add the users of Serf and the agent. Raises Unfit."""
    if not changes.group:
        return
    try:
        members = grp.getgrnam(changes.group).gr_mem
    except KeyError:
        members = []
        _change_groups("groupadd", "--system", changes.group, by_hand=f"create the group {changes.group}")
    for user in sorted(service_users(machine, changes).difference(members)):
        _change_groups(
            "gpasswd", "--add", user, changes.group, by_hand=f"add {user} to the group {changes.group}"
        )


def service_users(machine: LocalMachine, changes: SetupChanges) -> set[str]:
    """Return the accounts other than root that run Serf or `polity agent`."""
    names = set()
    for user in filter(None, (changes.settings.rpc_user, machine.agent_unit and machine.agent_unit.user)):
        with suppress(KeyError):
            account = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
            if account.pw_uid != 0:
                names.add(account.pw_name)
    return names


def _change_groups(program: str, *args: str, by_hand: str) -> None:
    try:
        systemd.run(shutil.which(program, path=PATH) or program, *args)  # after `su`, PATH lacks /usr/sbin
    except Unfit as error:
        error.hint = f"{by_hand} yourself, and run this command again"
        raise


def missing_drop_in(machine: LocalMachine, changes: SetupChanges) -> dict[str, str]:
    """Return the drop-in, by its path, that loads Serf's environment file. Raises Unfit."""
    variables = machine.environment_file
    has_variables = os.path.exists(variables) or any(file.path == variables for file in changes.files)
    if machine.serf_unit is None or not has_variables:
        return {}
    # The Debian package takes a drop-in in /etc for the operator's own setup, and would let Serf start even
    # after its configuration and key have been removed.
    is_writable = os.access("/usr/local", os.W_OK)
    path = (
        f"{systemd.unit_folder(systemd.FALLBACK_UNIT_FOLDER) if is_writable else systemd.FOLDER}/{_DROP_IN}"
    )
    text = f"{_DROP_IN_HEADER}[Service]\nEnvironmentFile=-{variables.replace('%', '%%')}\n"
    return {} if read(path) == text else {path: text}
