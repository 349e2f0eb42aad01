"""Plans the configuration files that `polity init` and `polity join` write.

polity owns `polity-node.json` and `polity.env`. In `polity.json` and `polity.toml`, it preserves the
operator's settings. It does not modify any other Serf configuration file.

A machine `is_foreign` if the operator, rather than polity, has configured its Serf agent. To *protect* a
node is to make Serf require an RPC token that only root and one group can read.
"""

import json
import os
import re
import secrets
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from polity_cli.core.config.file import read_text
from polity_cli.core.config.http import DEFAULT_PORT as HTTP_PORT
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.core.transport.serf_queries import VOTER_TAG, expect_tag
from polity_cli.core.transport.spares import auto_tag
from polity_cli.core.voter.serf_handlers import event_handlers, is_hook_handler, member_handler
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.monitoring.reports.serf_setup import NO_TOKEN_FILE
from polity_cli.serf.tags import MAX_TAG_BYTES, excess_bytes
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.admission import current_keys
from polity_cli.setup.keys import configured_keys, stored_keys
from polity_cli.setup.machine import GROUP, LocalMachine
from polity_cli.setup.node import NodeSetup
from polity_cli.system.unit_files import read

_INITIAL_SERF_SETTINGS = {
    # With Serf's defaults, nodes that start together or were partitioned take half a minute to connect.
    "retry_interval": "2s",
    "reconnect_interval": "2s",
    "rejoin_after_leave": True,
    "log_level": "warn",  # `info` logs several lines for each query
}
SECRET_SETTINGS = ("rpc_auth", "encrypt_key")
_NEED_RESTART = ("node_name", "bind", "keyring_file", "event_handlers", "rpc_auth")
"""Serf's RPC can set tags and join nodes, but cannot change these."""


class NewFile(NamedTuple):
    """A file to write.

    A secret file is not readable by other users, and is owned by Serf's user if `is_for_serf` is set. The
    members of its `group` can read it too.
    """

    path: str
    text: str
    is_secret: bool = False
    is_for_serf: bool = True
    group: str = ""


class SetupChanges(NamedTuple):
    """The changes that a setup will make.

    `files` holds only the files that differ. `tags` holds polity's Serf tags, where "" removes a tag.
    """

    files: list[NewFile]
    tags: dict[str, str]
    settings: Settings
    restarts_serf: bool

    @property
    def group(self) -> str:
        """The group that gains access to the RPC token, or ""."""
        return next((file.group for file in self.files if file.group), "")


def plan_changes(
    machine: LocalMachine,
    node: NodeSetup,
    keys: list[str],
    *,
    expect: int = 0,
    seeds: Sequence[str] = (),
    protects: bool = False,
) -> SetupChanges:
    """Return the changes to files and tags that set up the node.

    `expect` is the number of voters needed to bootstrap the cluster, and 0 keeps the current value. A Serf
    agent that is set up for the first time is always protected. A later run does that only with `protects`,
    because other users' programs would lose their access. Raises BadInput and BadConfiguration.
    """
    settings, config = machine.settings, machine.config
    protects = protects or not (machine.has_own_serf or machine.is_foreign)
    if protects:
        settings = settings._replace(rpc_auth=settings.rpc_auth or secrets.token_hex(32))
    saves_token = bool(settings.rpc_auth) and not settings.rpc_auth_file
    if protects or (saves_token and config.uid is not None):
        settings = settings._replace(rpc_user=settings.rpc_user or machine.serf_user)
    if saves_token:
        settings = settings._replace(rpc_auth_file=machine.paths.token)
    has_new_key = keys != configured_keys(config)
    tags = _plan_tags(machine, node, expect, is_other_cluster=keys != current_keys(machine))
    serf_files = {
        machine.node_file: _node_settings(machine, node, settings, keys, seeds),
        machine.voter_file: _voter_settings(machine, node, settings),
    }
    if not config.text("tags_file"):  # Serf does not start with both `tags` and `tags_file`
        _set_tag(serf_files[machine.node_file], expect_tag(settings.namespace), tags)
        _set_tag(serf_files[machine.voter_file], settings.namespace, tags)
    keyring = NewFile(machine.paths.keyring, json.dumps(keys) + "\n", True)
    is_exposed = config.text("keyring_file") == keyring.path and is_public(keyring.path)
    files = [keyring] if keys and (has_new_key or is_exposed) else []
    if has_new_key and (old := stored_keys(machine.paths.keyring)) and keys not in ([], old):
        files.insert(0, NewFile(f"{machine.paths.keyring}.old", json.dumps(old) + "\n", True))
    # The order lets a repeated command continue: the token comes before the file that refers to it,
    # and both before the node's file, which ends the first setup.
    files += _token_file(machine, node, settings, protects=protects)
    files += _polity_file(machine, node, settings)
    acceptance = os.path.join(config.directory, NO_TOKEN_FILE)
    if node.allows_no_token and not settings.rpc_auth and not os.path.exists(acceptance):
        files.append(NewFile(acceptance, "While this file exists, polity accepts a Serf without a token.\n"))
    environment = list(_environment_file(machine, settings, protects=protects))
    files += environment
    for path, new in serf_files.items():
        is_secret = not new.keys().isdisjoint(SECRET_SETTINGS)
        if new != config.sources.get(path) or (is_secret and is_public(path)):
            files.append(NewFile(path, json.dumps(new, indent=2) + "\n", is_secret))
    differs = any(
        new.get(key) != config.sources.get(path, {}).get(key)
        for path, new in serf_files.items()
        for key in _NEED_RESTART
    )
    is_stale = _is_stale(machine, node, keys, has_token=bool(settings.rpc_auth))
    return SetupChanges(files, tags, settings, differs or has_new_key or bool(environment) or is_stale)


def is_public(path: str) -> bool:
    """Return whether a file exists and grants any permission to all users."""
    return os.path.exists(path) and bool(os.stat(path).st_mode & stat.S_IRWXO)


def _plan_tags(
    machine: LocalMachine, node: NodeSetup, expect: int, *, is_other_cluster: bool
) -> dict[str, str]:
    config, namespace = machine.config, machine.settings.namespace
    current = config.tags()
    # After a mistaken `polity init`, the node's --expect value does not apply to the cluster that it joins.
    kept = "" if is_other_cluster else current.get(expect_tag(namespace), "")
    # A single voter is bootstrapped immediately by this command, and never automatically.
    planned = "" if expect == 1 else str(expect or kept)
    tags = {namespace: VOTER_TAG if node.votes else "", expect_tag(namespace): planned}
    if auto_tag(namespace) in current:  # a tags_file keeps the tag of an earlier `polity agent --vote`
        tags[auto_tag(namespace)] = ""
    operator_config = config.without(machine.node_file, machine.voter_file)
    if not node.votes and not config.text("tags_file") and namespace in operator_config.tags():
        raise BadInput(
            f"Serf's own configuration has the tag {namespace}={VOTER_TAG}",
            hint="remove the tag from `tags` in Serf's configuration files or from its -tag option "
            "(`systemctl cat serf` shows the options and paths), or omit --no-vote",
        )
    running = machine.serf.me.tags if machine.serf else {}
    if excess := excess_bytes({name: value for name, value in (current | running | tags).items() if value}):
        raise BadConfiguration(
            f"Serf's tags would exceed their limit of {MAX_TAG_BYTES} bytes",
            hint=f"shorten this node's tags by {excess} bytes, and run this command again",
        )
    return tags


def _set_tag(file: dict[str, Any], name: str, tags: dict[str, str]) -> None:
    others = {other: value for other, value in file.pop("tags", {}).items() if other != name}
    if new := others | ({name: tags[name]} if tags[name] else {}):
        file["tags"] = new


def _node_settings(
    machine: LocalMachine, node: NodeSetup, settings: Settings, keys: list[str], seeds: Sequence[str]
) -> dict[str, Any]:
    config = machine.config
    new = dict(config.sources.get(machine.node_file, {}))
    if not machine.is_foreign:
        new |= {"node_name": node.name, "bind": str(node.address)}
        snapshot = os.path.join(os.path.dirname(machine.paths.keyring), "snapshot")
        rpc_addr = "" if settings.rpc_addr == DEFAULT_RPC_ADDR else settings.rpc_addr
        first = _INITIAL_SERF_SETTINGS | {
            "snapshot_path": snapshot,
            "rpc_addr": rpc_addr,
            "rpc_auth": settings.rpc_auth,
        }
        new |= {key: value for key, value in first.items() if value and not config.source_of(key)}
    if not keys:
        new.pop("keyring_file", None)
    elif not config.source_of("encrypt_key") and not config.source_of("keyring_file"):
        new["keyring_file"] = machine.paths.keyring  # unlike encrypt_key, this file follows `serf keys`
    known = config.entries("retry_join")
    if seeds and seeds[0] not in known and seeds[0].removesuffix(f":{node.address.port}") not in known:
        new["retry_join"] = list(dict.fromkeys([*new.get("retry_join", []), *seeds]))
    return new


def _voter_settings(machine: LocalMachine, node: NodeSetup, settings: Settings) -> dict[str, Any]:
    new = dict(machine.config.sources.get(machine.voter_file, {}))
    handlers = [h for h in new.pop("event_handlers", []) if not is_hook_handler(h, settings.namespace)]
    elsewhere = machine.config.without(machine.voter_file).entries("event_handlers")
    # A voter that is still listed must keep answering, or there may be no quorum for its own removal.
    voter_list = machine.voter_list(node.name)
    must_answer = node.votes or (
        voter_list is not None and any(e.node == node.name for e in voter_list.voters)
    )
    if not node.has_agent and not any(is_hook_handler(h, settings.namespace) for h in elsewhere):
        handlers += event_handlers(settings) if must_answer else [member_handler(settings)]
    return new | ({"event_handlers": handlers} if handlers else {})


def _token_file(
    machine: LocalMachine, node: NodeSetup, settings: Settings, *, protects: bool
) -> Iterator[NewFile]:
    """Yield polity's copy of the RPC token. A file or a group that the operator has chosen stays."""
    path, text = machine.paths.token, f"{settings.rpc_auth}\n"
    if settings.rpc_auth_file != path:
        return
    is_new = not machine.settings.rpc_auth_file
    if is_new:  # a purge of the package deletes only this copy
        needs_group = protects or os.path.exists(machine.environment_file)
    else:
        needs_group = protects and (is_public(path) or not _has_group(path))
    if needs_group:
        yield NewFile(path, text, True, is_for_serf=False, group=GROUP)
    elif is_new:
        # The hook runs as Serf's user. An agent under strict.conf can read only root's files.
        yield NewFile(path, text, True, is_for_serf=not node.has_agent)


def _has_group(path: str) -> bool:
    info = os.stat(path)
    return info.st_gid != 0 and bool(info.st_mode & stat.S_IRGRP)


def _environment_file(machine: LocalMachine, settings: Settings, *, protects: bool) -> Iterator[NewFile]:
    """Yield the file that passes the token to the `serf` command in event handlers.

    In the unit itself, `systemctl show` would reveal the token to every user.
    """
    path = machine.environment_file
    value = re.sub(r'["\\`$]', r"\\\g<0>", settings.rpc_auth or "")  # see EnvironmentFile= in systemd.exec(5)
    text = f'SERF_RPC_AUTH="{value}"\n'
    if (protects or os.path.exists(path)) and (read(path) != text or is_public(path)):
        yield NewFile(path, text, True, is_for_serf=False)  # root's commands in the unit get it too


def _polity_file(machine: LocalMachine, node: NodeSetup, settings: Settings) -> Iterator[NewFile]:
    old = ""
    with suppress(FileNotFoundError):
        old = read_text(machine.paths.config)
    before = after = ""  # a key that follows a table would belong to that table
    if settings.rpc_addr != DEFAULT_RPC_ADDR and "rpc_addr" not in machine.toml_keys:
        before += f"rpc_addr = {json.dumps(settings.rpc_addr)}\n"
    if settings.rpc_user and "rpc_user" not in machine.toml_keys:
        before += f"rpc_user = {json.dumps(settings.rpc_user)}\n"
    if settings.rpc_auth_file and not machine.settings.rpc_auth_file:
        before += f"rpc_auth_file = {json.dumps(settings.rpc_auth_file)}\n"
    if node.has_http and settings.http is None:
        after = f'\n[http]\nlisten = "{GossipAddress(node.address.host, HTTP_PORT)}"\n'
    if before or after:
        yield NewFile(machine.paths.config, before + old + after)


def _is_stale(machine: LocalMachine, node: NodeSetup, keys: list[str], *, has_token: bool) -> bool:
    """Return whether Serf is running with outdated settings, for example until a manual restart."""
    serf = machine.serf
    return serf is not None and (
        (serf.me.name, (serf.me.addr, serf.me.port), serf.is_encrypted, serf.has_token)
        != (node.name, node.address, bool(keys), has_token)
        or (node.votes and not node.has_agent and not serf.has_hook)
    )
