"""Checks whether strangers can use Serf, or read a secret with which they could move roles."""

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
from polity_cli.monitoring.reports.serf_setup import needs_token, setup_directory
from polity_cli.monitoring.status.node_problems import no_token
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import COMMAND_LINE, SerfConfig

UNREAD_TOKEN_HINT = (
    "Serf has not been restarted since its token was set. Run `polity protect` to finish that, or restart "
    "Serf if you configure it yourself"
)


def check_rpc_token(settings: Settings, config: SerfConfig, node: str) -> Iterator[Finding]:
    """Warn as `polity status` does, which misses a node that has no `polity agent`."""
    if needs_token(settings, setup_directory(settings, config)):
        problem = no_token(node)
        yield Finding("rpc token", WARN, problem.text, problem.hint)


def check_secrets(settings: Settings, config: SerfConfig) -> Iterator[Finding]:
    """Warn about each file with a secret that every user can read."""
    notify, watch = settings.notify, settings.watch
    paths = [settings.rpc_auth_file, config.text("keyring_file"), watch.secret_file if watch else None]
    paths += [config.source_of("encrypt_key"), config.source_of("rpc_auth")]
    paths += [notify.url_file, notify.heartbeat_url_file] if notify else []
    for path in dict.fromkeys(paths):
        if path and path != COMMAND_LINE and _can_all_read(path):
            yield Finding(
                "secrets",
                WARN,
                f"every local user can read the secret in {path}",
                f"run `chmod o= {shlex.quote(path)}`, after you have given the file an owner or a group "
                "that includes the programs that need it",
            )
    notify_file = settings.file_with("notify")
    if notify and (notify.url or notify.heartbeat_url) and notify_file and _can_all_read(notify_file):
        key = "url" if notify.url else "heartbeat_url"
        yield Finding(
            "secrets",
            WARN,
            f"every local user can read the {key} of [notify] in {notify_file}",
            f"save the URL in a file that only the agent's user can read, replace {key} with {key}_file = "
            '"FILE", and run `polity agent --reload`',
        )


def _can_all_read(path: str) -> bool:
    real = Path(path).resolve()
    with suppress(OSError):
        is_reachable = all(folder.stat().st_mode & stat.S_IXOTH for folder in real.parents)
        return is_reachable and bool(real.stat().st_mode & stat.S_IROTH)
    return False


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
