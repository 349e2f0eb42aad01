"""Inspects a machine's configuration and services before `polity init` or `polity join` changes them."""

import os
import pwd
import re
from collections.abc import Collection
from contextlib import closing, suppress
from typing import NamedTuple

from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import entered_record, node_name
from polity_cli.core.config.environment import SYSTEM_CONFIG, root_config_path
from polity_cli.core.config.file import read_config
from polity_cli.core.config.settings import Settings, is_protected, load
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.doctor.exposure import UNREAD_TOKEN_HINT
from polity_cli.doctor.node import has_handler, own_ledger
from polity_cli.doctor.serf_unit import SERF_UNIT
from polity_cli.errors import BadConfiguration, SerfAuthError, SerfUnreachable, SerfUntrusted
from polity_cli.monitoring.reports.serf_setup import NODE_FILE
from polity_cli.serf.config import DEFAULT_DIRECTORY, SerfConfig, read_serf_config
from polity_cli.serf.listener import account_name, check_user, hinting_at_rpc_user
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Member
from polity_cli.setup.existing_serf import SerfAccess
from polity_cli.setup.keys import KEYRING
from polity_cli.system import systemd

AGENT_UNIT = "polity.service"
GROUP = "polity"
"""The group whose members can read Serf's RPC token, and therefore control the cluster."""
_IDENTITY_SETTINGS = (
    *("node_name", "bind", "interface", "advertise", "encrypt_key", "keyring_file"),
    *("start_join", "retry_join", "discover", "snapshot_path"),
)
"""Any of these settings shows that Serf has already been configured on this machine."""


class Paths(NamedTuple):
    config: str = SYSTEM_CONFIG
    serf_directory: str = DEFAULT_DIRECTORY
    keyring: str = KEYRING
    root_config: str = root_config_path()

    @property
    def token(self) -> str:
        return os.path.join(os.path.dirname(self.config), "rpc-token")


class RunningSerf(NamedTuple):
    me: Member
    others: tuple[Member, ...]
    is_encrypted: bool
    has_hook: bool
    has_token: bool = False


class Original(NamedTuple):
    """The node whose disk was copied."""

    name: str
    address: tuple[str, int] | None


class LocalMachine(NamedTuple):
    """The configuration and the services that were found on this machine.

    `settings` are those of polity's units, plus the RPC address and token from Serf's files. `toml_keys` are
    the top-level keys in the system's `polity.toml`. If `original` is set, the machine is a clone that is
    about to become a new node.
    """

    paths: Paths
    settings: Settings
    toml_keys: Collection[str]
    config: SerfConfig
    serf: RunningSerf | None
    serf_unit: systemd.Unit | None
    agent_unit: systemd.Unit | None
    original: Original | None = None

    @property
    def node_file(self) -> str:
        """The file that only `polity init` and `polity join` write."""
        return os.path.join(self.config.directory, NODE_FILE)

    @property
    def voter_file(self) -> str:
        """The usual place for the output of `polity serf-config`."""
        return os.path.join(self.config.directory, "polity.json")

    @property
    def environment_file(self) -> str:
        """The variables of Serf's unit, which its event handlers inherit."""
        return os.path.join(self.config.directory, "polity.env")

    @property
    def serf_uid(self) -> int | None:
        """Serf's UID, from its unit, or else its process, or else the owner of its keyring."""
        if user := self.serf_unit and self.serf_unit.user:
            with suppress(KeyError):  # a dynamic user exists only while the unit runs
                return int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
        if self.config.uid is not None:
            return self.config.uid
        with suppress(OSError):
            return os.stat(self.config.text("keyring_file")).st_uid
        return None

    @property
    def peers(self) -> list[Member]:
        """The other nodes that this machine's Serf shows alive."""
        if self.serf is None:
            return []
        return [member for member in self.serf.others if member.status == MemberStatus.ALIVE]

    def voter_list(self, node: str) -> VoterList | None:
        """Return the voter list of the cluster that this node's ledger belongs to, or None."""
        if (ledger := own_ledger(self.settings, node)) is None:
            return None
        with closing(ledger):
            return entered_record(ledger)

    @property
    def serf_user(self) -> str:
        """The name of Serf's user, or else its UID."""
        if self.serf_unit and self.serf_unit.user:
            return self.serf_unit.user
        uid = self.serf_uid or 0
        return account_name(uid) or str(uid)

    @property
    def has_own_serf(self) -> bool:
        """Whether `polity init` or `polity join` has set Serf up."""
        return "node_name" in self.config.sources.get(self.node_file, {})

    @property
    def is_foreign(self) -> bool:
        """Whether the operator has set Serf up. Its name, address and key then stay as they are."""
        if self.has_own_serf:
            return False
        # Debian starts Serf without any configuration.
        # That counts as configured only if the node has joined a cluster.
        others = self.serf.others if self.serf else ()
        has_joined = any(member.status != MemberStatus.LEFT for member in others)
        return has_joined or any(map(self.config.without(self.node_file).source_of, _IDENTITY_SETTINGS))


def inspect_machine(
    paths: Paths, access: SerfAccess | None = None, *, may_lack_token: bool = False
) -> LocalMachine:
    """Read the files and ask the running Serf. Raises BadConfiguration and SerfError.

    With `may_lack_token`, Serf may have started before the token was written to the files.
    """
    # The units run as root, and do not see this shell's environment.
    path = paths.config if os.path.exists(paths.config) else os.devnull
    toml_keys = read_config(path).values.keys()
    has_root_file = os.path.exists(paths.root_config) and not os.path.samefile(paths.root_config, path)
    settings = load(files=(path, paths.root_config) if has_root_file else (path,), environ={})
    has_address = "rpc_addr" in settings.sources
    is_bound = has_address or (is_protected() and bool(settings.rpc_auth))  # to its token's Serf
    access = access or SerfAccess()
    settings = access.complete(settings, has_address=is_bound)
    unit = systemd.find_unit(SERF_UNIT)
    config = read_serf_config(settings.rpc_addr, unit.pid if unit else 0, paths.serf_directory)
    if settings.rpc_auth or config.text("rpc_auth"):
        # Serf's process determines where the token is sent and written, so its user must be trusted.
        with hinting_at_rpc_user():
            check_user(config.uid, settings.rpc_addr, settings.rpc_user)
    for file, error in config.unreadable.items():
        raise BadConfiguration(f"cannot read Serf's file {file}: {error}", hint="correct it or move it away")
    if not config.directory:
        raise BadConfiguration(
            "Serf runs without -config-dir, so it would not read a new file",
            hint="to use this Serf agent as it is, run `polity agent --install` instead. Otherwise "
            f"add -config-dir={paths.serf_directory} to its command, create the directory, and restart Serf",
        )
    if not has_address:
        settings = settings._replace(rpc_addr=config.text("rpc_addr") or settings.rpc_addr)
    access.check_found(settings.rpc_addr)
    settings = settings._replace(rpc_auth=settings.rpc_auth or config.text("rpc_auth") or None)
    try:
        serf = _running_serf(settings)
    except SerfAuthError as error:
        if settings.rpc_auth and settings.rpc_auth == config.text("rpc_auth"):
            error.hint = UNREAD_TOKEN_HINT
        if not may_lack_token:
            raise
        serf = _running_serf(settings._replace(rpc_auth=None))
    if serf is None and unit is not None and not unit.pid and not unit.is_masked:
        _check_stopped_unit(unit, config.directory)
    if settings.sources.get("rpc_auth_file") == paths.root_config:
        # The hook and the group cannot read root's home, so the setup saves a copy, as for any other token.
        settings = settings._replace(rpc_auth_file=None)
    return LocalMachine(paths, settings, toml_keys, config, serf, unit, systemd.find_unit(AGENT_UNIT))


def _check_stopped_unit(unit: systemd.Unit, directory: str) -> None:
    """Raise BadConfiguration if Serf's stopped unit has custom options.

    Options may come from environment files and scripts, so only a running Serf agent shows them reliably.
    """
    if not re.search(rf"serf agent -config-dir={re.escape(directory)}/?\s+[;>]", unit.command):
        raise BadConfiguration(
            "Serf's systemd unit has custom options, and is not running",
            hint="run `systemctl start serf` first, so that polity can see its settings",
        )


def _running_serf(settings: Settings) -> RunningSerf | None:
    try:
        with connect_to_serf(settings) as serf:
            members = {member.name: member for member in serf.members()}
            me = members.pop(node_name(serf))
            is_encrypted = serf.stats().get("serf", {}).get("encrypted") == "true"
            has_hook = has_handler(settings, serf)
            return RunningSerf(me, tuple(members.values()), is_encrypted, has_hook, bool(settings.rpc_auth))
    except SerfAuthError as error:
        error.hint = "save the running Serf agent's RPC token in a file, and pass it with --rpc-auth-file"
        if settings.rpc_auth_file:
            error.hint = f"write the running Serf's RPC token into {settings.rpc_auth_file}"
        raise
    except SerfUntrusted:
        raise
    except SerfUnreachable:
        return None
