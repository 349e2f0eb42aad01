"""Combines options, environment variables and the configuration files, in that order of precedence."""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.config.direct import DirectSettings, direct_settings
from polity_cli.core.config.duration import duration_setting
from polity_cli.core.config.environment import (
    DEFAULT_NAMESPACE,
    check_namespace,
    config_paths,
    default_state_dir,
    variable,
)
from polity_cli.core.config.failover import FailoverPolicy, failover_policies, is_candidate_table
from polity_cli.core.config.file import read_text, setting_error
from polity_cli.core.config.http import HttpSettings, http_settings
from polity_cli.core.config.merge import MergedConfig, merge_files
from polity_cli.core.config.notify import NotifySettings, notify_settings
from polity_cli.core.config.paths import expanded
from polity_cli.core.config.watch import WatchSettings, watch_settings
from polity_cli.core.consensus.names import as_seen, composed
from polity_cli.core.consensus.voter_change import MOST_VOTERS
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.system.host_port import split_port
from polity_cli.system.shell import unquoted
lazy from polity_cli.core.config.token_group import group_error

DEFAULT_RPC_ADDR = "127.0.0.1:7373"
DEFAULT_LOG_LEVEL = "info"
_PROTECTION_FILES = "/etc/polity/rpc-token", "/etc/serf/polity.env"
"""The RPC token of a node that polity has protected, and its copy for Serf's event handlers."""
FEWEST_VOTERS = 3
"""The size of the smallest voter list that tolerates a failure."""
_MAX_ZONE_LENGTH = 63
"""The limit of a Kubernetes label, from which the name of a zone is often taken."""
_LOG_LEVELS = ("debug", "info", "warning", "error")
"""A copy of the levels in `system/log.py`, which the hook must not import for each event."""

# The keys of the configuration file, and the environment variables that override them.
VARIABLES = {
    "rpc_addr": "SERF_RPC_ADDR",
    "rpc_auth_file": "POLITY_RPC_AUTH_FILE",
    "rpc_user": "POLITY_RPC_USER",
    "state_dir": "POLITY_STATE_DIR",
    "namespace": "POLITY_NAMESPACE",
    "zone": "POLITY_ZONE",
}


class ReconcileSettings(NamedTuple):
    """The settings for automatic changes to the voter list (`membership/policy.py`).

    A `tend_every_s` of 0 disables them. If `strike_failed_after_s` is None, failed voters stay on the list.
    The two grace periods apply to replaceable voters only if the user has set them, as `explicit` records.
    """

    tend_every_s: float = 20.0
    leave_grace_s: float = 900.0
    strike_failed_after_s: float | None = None
    max_voters: int = 5
    explicit: frozenset[str] = frozenset()


class Settings(NamedTuple):
    """All settings. `rpc_auth` is the token for Serf's RPC, and `rpc_auth_file` the path of its file.

    `config_files` are the configuration files that were read, and `config` is the last of them, or None.
    `sources` is that of `MergedConfig`. `watch`, `direct` and `http` come from the tables of the same names,
    and are None if the table is absent; for `direct` that means the defaults. `roles` has an entry for each
    table [roles.NAME]. `rpc_user` is the user that Serf runs as. `log_level` is that of the files;
    `system/log.py` lets POLITY_LOG_LEVEL override it.
    """

    rpc_addr: str
    rpc_auth: str | None
    state_dir: str
    namespace: str
    config: str | None
    rpc_auth_file: str | None = None
    reconcile: ReconcileSettings = ReconcileSettings()
    watch: WatchSettings | None = None
    roles: tuple[FailoverPolicy, ...] = ()
    direct: DirectSettings | None = None
    http: HttpSettings | None = None
    rpc_user: str | None = None
    notify: NotifySettings | None = None
    log_level: str = DEFAULT_LOG_LEVEL
    zone: str = ""
    config_files: tuple[str, ...] = ()
    sources: Mapping[str, str] = frozendict()

    def file_with(self, key: str) -> str | None:
        """Return the configuration file that has a key or a table, such as "zone" or "roles.web"."""
        return self.sources.get(key, self.config)

    @property
    def failover_roles(self) -> tuple[FailoverPolicy, ...]:
        """The tables that make the agent request or recall a role."""
        return tuple(policy for policy in self.roles if policy.candidate or policy.recall)

    def failover_of(self, role: str) -> FailoverPolicy | None:
        """Return the policy in the table [roles.ROLE], or None if the role has no table."""
        return next((policy for policy in self.roles if policy.role == composed(role)), None)

    def misspelt_table(self, role: str) -> str | None:
        """If `role` has no table, return a table's role that differs only in case or invisible characters."""
        alike = (policy.role for policy in self.roles if policy.role.lower() == as_seen(role).lower())
        return next(alike, None) if self.failover_of(role) is None else None


def load(
    *,
    rpc_addr: str | None = None,
    rpc_auth_file: str | None = None,
    state_dir: str | None = None,
    namespace: str | None = None,
    config: str | None = None,
    zone: str | None = None,
    environ: Mapping[str, str] = os.environ,
    files: Sequence[str] | None = None,
) -> Settings:
    """Return the settings for these options. Raises BadConfiguration and BadInput.

    `files` replaces the configuration files that `config` and `environ` select.
    """
    options = {
        "rpc_addr": rpc_addr,
        "rpc_auth_file": rpc_auth_file,
        "state_dir": state_dir,
        "namespace": namespace,
        "zone": zone,
    }
    paths = tuple(files) if files else config_paths(config, environ)
    from_file, tables, sources = merged = merge_files(paths)
    for key, check in ("namespace", check_namespace), ("zone", check_zone):
        if key in from_file:
            try:
                check(from_file[key])
            except BadInput as error:
                raise setting_error(sources[key], key, str(error), error.hint) from None
    address = rpc_addr or variable(environ, "SERF_RPC_ADDR") or from_file.get("rpc_addr") or DEFAULT_RPC_ADDR
    address = address.strip()
    if is_protected() and os.devnull not in paths:
        from_file, tables, sources = merged = _with_created_token(merged, paths, address)
    values = {
        key: options.get(key) or variable(environ, name) or from_file.get(key)
        for key, name in VARIABLES.items()
    }
    token_file = expanded(values["rpc_auth_file"] or "") or None
    http = http_settings(tables["http"], sources["http"]) if "http" in tables else None
    return Settings(
        rpc_addr=address,
        rpc_auth=_read_token(rpc_auth_file, token_file, environ, http),
        rpc_auth_file=token_file,
        rpc_user=values["rpc_user"],
        state_dir=expanded(
            values["state_dir"] or default_state_dir(environ, values["namespace"], values["rpc_addr"])
        ),
        namespace=check_namespace(values["namespace"] or DEFAULT_NAMESPACE),
        config=paths[-1] if paths else None,
        config_files=paths,
        sources=sources,
        reconcile=_reconcile_settings(tables.get("voters", {}), sources.get("voters", ""), environ),
        direct=direct_settings(tables["direct"], sources["direct"]) if "direct" in tables else None,
        http=http,
        watch=watch_settings(tables["watch"], sources["watch"]) if "watch" in tables else None,
        notify=notify_settings(tables["notify"], sources["notify"]) if "notify" in tables else None,
        roles=tuple(policy for path in paths for policy in _policies_from(path, merged)),
        log_level=_log_level(from_file.get("log_level", DEFAULT_LOG_LEVEL), sources.get("log_level", "")),
        zone=check_zone(values["zone"] or ""),
    )


def check_zone(name: str) -> str:
    """Return `name`, or raise BadInput. An empty name means that the node is in no zone."""
    if name and (len(name) > _MAX_ZONE_LENGTH or not re.fullmatch(r"[A-Za-z0-9_.:/-]+", name)):
        shown = name if len(name) <= _MAX_ZONE_LENGTH else f"{name[:_MAX_ZONE_LENGTH]}..."
        raise BadInput(
            f"{shown!r} is not a valid zone name",
            hint=f"use up to {_MAX_ZONE_LENGTH} letters, digits and -_.:/ as in POLITY_ZONE=eu-west-1a",
        )
    return name


def has_roles(environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether the configuration has any table [roles.NAME]."""
    return bool(merge_files(config_paths(None, environ)).tables.get("roles"))


def is_candidate(role: str, environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether the table [roles.ROLE] makes this node a candidate, without validating the table."""
    tables = merge_files(config_paths(None, environ)).tables.get("roles", {})
    return any(
        isinstance(table, dict) and is_candidate_table(table)
        for name, table in tables.items()
        if composed(name) == composed(role)
    )


def environment_warnings(settings: Settings, subject: str) -> list[str]:
    """Return a warning for each variable that this process uses, but that a unit or a cron line will lack."""
    warnings = []
    if os.environ.get("SERF_RPC_AUTH") and not settings.rpc_auth_file:
        warnings.append(
            f"{subject} does not inherit SERF_RPC_AUTH from your shell. Set rpc_auth_file in polity.toml"
        )
    if os.environ.get("POLITY_RPC_USER") and "rpc_user" not in settings.sources:
        warnings.append(
            f"{subject} does not inherit POLITY_RPC_USER from your shell. Set rpc_user in polity.toml"
        )
    return warnings


def namespace_option(namespace: str) -> str:
    """Return the `--namespace` option for a command in a hint, or "" for the default namespace."""
    return "" if namespace == DEFAULT_NAMESPACE else f" --namespace {namespace}"


def _policies_from(path: str, merged: MergedConfig) -> tuple[FailoverPolicy, ...]:
    """Parse the [roles.NAME] tables that one of the files supplies. Raises BadConfiguration."""
    roles = merged.tables["roles"]
    names = [name for name in roles if merged.sources[f"roles.{composed(name)}"] == path]
    return failover_policies({name: roles[name] for name in names}, path)


def _reconcile_settings(table: dict[str, object], path: str, environ: Mapping[str, str]) -> ReconcileSettings:
    """Return the table [voters]; POLITY_TEND overrides its `tend_every_s`."""
    override = variable(environ, "POLITY_TEND")
    if override:
        table = {**table, "tend_every_s": override}
    max_voters = table.get("max_voters", ReconcileSettings().max_voters)
    if not isinstance(max_voters, int) or not FEWEST_VOTERS <= max_voters <= MOST_VOTERS:
        text = f"max_voters must be a whole number from {FEWEST_VOTERS} to {MOST_VOTERS}"
        raise setting_error(path, "voters.max_voters", text, "write max_voters = 5, without quotes")
    durations = {}
    for key, value in table.items():
        if key == "max_voters":
            continue
        is_overridden = override and key == "tend_every_s"
        source, name = ("POLITY_TEND", key) if is_overridden else (path, f"voters.{key}")
        durations[key] = duration_setting(source, name, value)
    remove_after_s = durations.pop("strike_failed_after_s", 0) or None  # 0 means never
    explicit = frozenset(table.keys() & {"leave_grace_s", "strike_failed_after_s"})
    return ReconcileSettings(
        strike_failed_after_s=remove_after_s, max_voters=max_voters, explicit=explicit, **durations
    )


def _log_level(name: str, path: str) -> str:
    """Return the name of a level in lower case. Raises BadConfiguration."""
    if name.lower() not in _LOG_LEVELS:
        hint = f"use one of {', '.join(_LOG_LEVELS)}"
        raise setting_error(path, "log_level", f"{name!r} is not a valid log level", hint)
    return name.lower()


def is_protected() -> bool:
    """Return whether polity has created the token of this machine's Serf. A leftover file is not enough."""
    return all(map(os.path.exists, _PROTECTION_FILES))


def _with_created_token(merged: MergedConfig, paths: tuple[str, ...], rpc_addr: str) -> MergedConfig:
    """Return the configuration with polity's own token if it belongs to the Serf agent at `rpc_addr`.

    That agent is the one in the file beside the token, whichever files are read. Any other agent would
    reject the token, so it gets only a token that the user has named.
    """
    token_file = _PROTECTION_FILES[0]
    system_file = os.path.join(os.path.dirname(token_file), "polity.toml")
    system = merged
    if system_file not in paths:
        with suppress(BadConfiguration):
            system = merge_files([system_file])
    has_address = system.sources.get("rpc_addr") == system_file
    if _serf_at(rpc_addr) == _serf_at(system.values["rpc_addr"] if has_address else DEFAULT_RPC_ADDR):
        return merged._replace(values={"rpc_auth_file": token_file} | merged.values)
    is_operators = system.values.get("rpc_auth_file", token_file) != token_file
    ignored = [] if is_operators else [(system_file, "rpc_auth_file"), (system_file, "rpc_user")]
    return merge_files(paths, ignored)


def _serf_at(rpc_addr: str) -> tuple[str, str]:
    """Return a host and a port that are the same for all of an agent's usual local addresses."""
    host, port = split_port(rpc_addr.strip().lower())
    default_host, default_port = split_port(DEFAULT_RPC_ADDR)
    return default_host if host in ("localhost", "0.0.0.0", "::") else host, port or default_port


def _read_token(
    option: str | None, path: str | None, environ: Mapping[str, str], http: HttpSettings | None
) -> str | None:
    """Return the RPC token: from the option's file, else from SERF_RPC_AUTH, else from `path`."""
    if not option and environ.get("SERF_RPC_AUTH"):
        return environ["SERF_RPC_AUTH"]
    if not path:
        return None

    try:
        token = unquoted(read_text(path))
    except OSError as error:
        if isinstance(error, PermissionError) and (refusal := group_error(path, http)):
            raise refusal from error
        raise BadConfiguration(
            f"cannot read Serf's RPC token from {path}: {error.strerror}",
            hint="the file must contain only the token, on one line, and this user must be able to read it. "
            "Other users can set SERF_RPC_AUTH instead",
        ) from error
    if not token:
        raise BadConfiguration(f"the file with Serf's RPC token is empty: {path}")
    if "\n" in token:
        raise BadConfiguration(
            f"the file with Serf's RPC token has several lines: {path}",
            hint="write only the token into the file: the value of `rpc_auth` in Serf's configuration",
        )
    return token
