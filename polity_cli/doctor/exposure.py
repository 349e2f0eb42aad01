"""Checks whether Serf reveals the agent's token, with which anyone can move roles."""

import grp
import os
import pwd
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.endpoint import tag_name
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import SerfConfig


def check_encryption(settings: Settings, serf: SerfClient, address: str) -> Iterator[Finding]:
    """Warn if Serf, which gossips at `address`, has no encryption key."""
    if serf.stats().get("serf", {}).get("encrypted") == "true":
        return
    if ip_address(address).is_loopback and not settings.rpc_auth:
        return  # only local users can reach this Serf agent, and they may already use its RPC port
    yield Finding(
        "encryption",
        WARN,
        "Serf does not use encryption, so anyone who can reach its port can join the cluster and move roles",
        "create a key with `serf keygen`, set it as encrypt_key in Serf's configuration on every node, and "
        "restart all Serf agents together",
    )


def check_tags_file(settings: Settings, config: SerfConfig) -> Iterator[Finding]:
    """Warn if Serf has saved the agent's tag in a file that other users can read."""
    path = config.text("tags_file")
    if not path or tag_name(settings.namespace) not in config.tags():
        return
    with suppress(OSError):
        if _can_others_read(Path(path).resolve()):
            yield Finding(
                "tags file",
                WARN,
                f"other users can read the token of `polity agent` in Serf's tags_file {path}, and move "
                "roles with it",
                f"run `chmod go= {shlex.quote(path)}`, and restart `polity agent` to replace the token",
            )


def _can_others_read(path: Path) -> bool:
    owner = path.stat().st_uid

    def allows(info: os.stat_result, for_group: int, for_all: int) -> bool:
        if info.st_mode & for_all:
            return True
        return bool(info.st_mode & for_group) and _has_other_members(info.st_gid, owner)

    is_reachable = all(allows(folder.stat(), stat.S_IXGRP, stat.S_IXOTH) for folder in path.parents)
    return is_reachable and allows(path.stat(), stat.S_IRGRP, stat.S_IROTH)


def _has_other_members(gid: int, owner: int) -> bool:
    """Return whether a group has a member other than root and `owner`."""
    names = []
    with suppress(KeyError):
        names = grp.getgrgid(gid).gr_mem
    members = {user.pw_uid for user in pwd.getpwall() if user.pw_gid == gid or user.pw_name in names}
    return bool(members - {0, owner})
