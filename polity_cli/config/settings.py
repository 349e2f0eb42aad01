"""Settings from options, environment variables and the configuration file, in this order of precedence.

The hook reads its settings for each query, so this module imports little. It parses the configuration file
only if the environment lacks a setting, and with the standard library.
"""

import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from polity_cli.config.direct import DirectSettings, direct_settings
from polity_cli.config.duration import seconds_in
from polity_cli.config.failover import FailoverPolicy, failover_policies
from polity_cli.config.file import mistake, path_in, place, read_text, read_toml
from polity_cli.config.http import HttpSettings, http_settings
from polity_cli.config.paths import expanded, in_home
from polity_cli.config.watch import WatchSettings, watch_settings
from polity_cli.consensus.names import as_seen, composed
from polity_cli.errors import BadConfiguration, BadInput

DEFAULT_RPC_ADDR = "127.0.0.1:7373"
DEFAULT_NAMESPACE = "polity"

# The keys of the configuration file, and the environment variables that override them.
_VARIABLES = {
    "rpc_addr": "SERF_RPC_ADDR",
    "rpc_auth_file": "POLITY_RPC_AUTH_FILE",
    "state_dir": "POLITY_STATE_DIR",
    "namespace": "POLITY_NAMESPACE",
}
_TABLES = ("voters", "direct", "http", "watch", "roles")
# The keys of the table [voters].
_VOTERS_KEYS = ("tend_every_s", "leave_grace_s", "strike_failed_after_s")
_NO_HOME = "/nonexistent"
"""The home directory that Debian gives to system users without one."""
_NAMESPACE_LETTERS = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.")


class ReconcileSettings(NamedTuple):
    """How `membership/reconcile.py` keeps the electorate in line with the cluster, in seconds.

    With `tend_every_s` 0 it does not. With `strike_failed_after_s` None failed nodes stay enrolled.
    """

    tend_every_s: float = 20.0
    leave_grace_s: float = 900.0
    strike_failed_after_s: float | None = None


class Settings(NamedTuple):
    """All settings. `rpc_auth` is the token for Serf's RPC, and `rpc_auth_file` the file that has it.

    `config` is the configuration file that was read, or None. `watch` is its table [watch], `roles` are its
    tables [roles.NAME], `direct` is its table [direct], or None for the defaults, and `http` is its table
    [http], if it has one.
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

    def failover_of(self, role: str) -> FailoverPolicy | None:
        """Return the table [roles.ROLE], if there is one."""
        return next((policy for policy in self.roles if policy.role == composed(role)), None)

    def misspelt_table(self, role: str) -> str | None:
        """Return the role of a table if `role` has none, and differs only in case or invisible characters."""
        if not self.roles:
            return None

        alike = (policy.role for policy in self.roles if policy.role.lower() == as_seen(role).lower())
        return next(alike, None) if self.failover_of(role) is None else None


def load(
    *,
    rpc_addr: str | None = None,
    rpc_auth_file: str | None = None,
    state_dir: str | None = None,
    namespace: str | None = None,
    config: str | None = None,
    environ: Mapping[str, str] = os.environ,
) -> Settings:
    """Return the settings for these options. Raises BadConfiguration and BadInput."""
    options = {
        "rpc_addr": rpc_addr,
        "rpc_auth_file": rpc_auth_file,
        "state_dir": state_dir,
        "namespace": namespace,
    }
    path, from_file, tables = _read_file(config, environ)
    namespace_in_file = from_file.get("namespace")
    if namespace_in_file is not None:
        _check_namespace_in(path, namespace_in_file)
    values = {
        key: options[key] or _variable(environ, variable) or from_file.get(key)
        for key, variable in _VARIABLES.items()
    }
    token_file = expanded(values["rpc_auth_file"] or "") or None
    return Settings(
        rpc_addr=(values["rpc_addr"] or DEFAULT_RPC_ADDR).strip(),
        rpc_auth=_token(rpc_auth_file, token_file, environ),
        rpc_auth_file=token_file,
        state_dir=expanded(values["state_dir"] or _default_state_dir(environ)),
        namespace=check_namespace(values["namespace"] or DEFAULT_NAMESPACE),
        config=path or None,
        reconcile=_reconcile_settings(tables.get("voters", {}), path, environ),
        **_settings_of(tables, path),
    )


def load_for_voter(environ: Mapping[str, str] = os.environ) -> tuple[str, str]:
    """Return the state directory and the namespace, which are all that a voter needs.

    Reads no file if the environment has both.
    """
    state_dir, namespace = (_variable(environ, f"POLITY_{name}") for name in ("STATE_DIR", "NAMESPACE"))
    if not state_dir or not namespace:
        _, from_file, _ = _read_file(None, environ)
        state_dir = state_dir or from_file.get("state_dir") or _default_state_dir(environ)
        namespace = namespace or from_file.get("namespace") or DEFAULT_NAMESPACE
    return expanded(state_dir), check_namespace(namespace)


def has_roles(environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether the configuration file has any table [roles.NAME]."""
    return bool(_read_file(None, environ)[2].get("roles"))


def is_candidate(role: str, environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether the table [roles.ROLE] makes this node a candidate; does not check the rest of it."""
    tables = _read_file(None, environ)[2].get("roles", {})
    return any(
        isinstance(table, dict) and table.get("candidate", True) is not False
        for name, table in tables.items()
        if composed(name) == composed(role)
    )


def check_namespace(name: str) -> str:
    """Return a valid namespace unchanged. It becomes the name of Serf's queries, user events and tag."""
    if not 1 <= len(name) <= 32 or not _NAMESPACE_LETTERS.issuperset(name):
        raise BadInput(
            f"the namespace {name!r} cannot be used",
            hint="1 to 32 letters, digits, '-', '_' or '.', the same on every node",
        )
    return name


def _check_namespace_in(path: str, name: str) -> None:
    try:
        check_namespace(name)
    except BadInput as error:
        raise mistake(path, "namespace", str(error), error.hint) from None


def _variable(environ: Mapping[str, str], name: str) -> str:
    """Return a variable without quotes and line ends of Windows, which files of variables may leave in it.

    This leaves a namespace as it is, and the name of a file or folder that exists. An empty variable counts
    as unset.
    """
    value = environ.get(name, "")
    is_exact = value == unquoted(value) or name == "POLITY_NAMESPACE" or os.path.exists(value)
    return value if is_exact else unquoted(value)


def unquoted(text: str) -> str:
    """Return a text without whitespace and quotes around it."""
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "\"'"
    return text[1:-1] if is_quoted else text


def namespace_words(namespace: str) -> str:
    """Return the option that a command in a hint needs for this namespace: none for the default."""
    return "" if namespace == DEFAULT_NAMESPACE else f" --namespace {namespace}"


def _default_state_dir(environ: Mapping[str, str]) -> str:
    if os.geteuid() == 0:
        return "/var/lib/polity"
    home = environ.get("XDG_STATE_HOME") or in_home("~/.local/state")
    if home.startswith("~"):
        # A user without a home can still ask. But a relative path would mean a ledger, and thus another
        # voter, in each folder in which a command was started.
        home = _NO_HOME
    return os.path.join(home, "polity")


def _default_config(environ: Mapping[str, str]) -> str:
    home = environ.get("XDG_CONFIG_HOME") or in_home("~/.config")
    for path in ("/etc/polity/polity.toml", os.path.join(home, "polity", "polity.toml")):
        if os.path.exists(path):
            return path
    return ""


def _read_file(
    config: str | None, environ: Mapping[str, str]
) -> tuple[str, dict[str, str], dict[str, dict[str, object]]]:
    """Return the path of the configuration file, its plain settings, and its tables, which are unchecked.

    All are empty if there is no file.
    """
    path = expanded(config or _variable(environ, "POLITY_CONFIG") or _default_config(environ))
    if not path:
        return "", {}, {}
    try:
        if _has_only_comments(path):
            return path, {}, {}
    except OSError:
        pass  # `read_toml` says what is wrong

    values = read_toml(path)
    tables: dict[str, dict[str, object]] = {}
    for name in _TABLES:
        if name not in values:
            continue
        table = values.pop(name)
        if not isinstance(table, dict):
            line = "[roles.NAME]" if name == "roles" else f"[{name}]"
            raise mistake(path, name, f"{name} must be a table", f"write {line} on a line of its own")
        tables[name] = table
    known = (*_VARIABLES, *(f"voters.{key}" for key in _VOTERS_KEYS))
    for key in (*values, *(f"voters.{key}" for key in tables.get("voters", {}))):
        if key not in known:
            raise mistake(
                path,
                key,
                f"there is an unknown setting {key!r}",
                f"known settings: {', '.join(_VARIABLES)}; in [voters]: {', '.join(_VOTERS_KEYS)}; "
                "the tables [direct], [http], [watch] and [roles.NAME]",
            )
    texts: dict[str, str] = {}
    for key, value in values.items():
        if not isinstance(value, str) or not value:
            raise mistake(path, key, f"{key} must be a text", f'write {key} = "..."')
        texts[key] = path_in(path, value) if key in ("state_dir", "rpc_auth_file") else value
    return path, texts, tables


def _has_only_comments(path: str) -> bool:
    """Whether the file sets nothing, like the one of Debian's package, and needs no parser."""
    if not os.path.isfile(path):
        # /dev/null may stand behind a link. A pipe can be read only once.
        return os.path.exists(path) and os.path.samefile(path, os.devnull)
    with open(path, "rb") as file:
        lines = file.read().splitlines()  # also at the line ends of old Macs
    return all(line.lstrip()[:1] in (b"", b"#") for line in lines)


def _reconcile_settings(table: dict[str, object], path: str, environ: Mapping[str, str]) -> ReconcileSettings:
    """Return the table [voters]; POLITY_TEND overrides its `tend_every_s`."""
    values = dict(table)
    variable = _variable(environ, "POLITY_TEND")
    if variable:
        values["tend_every_s"] = variable
    if not values:
        return ReconcileSettings()

    for key, value in values.items():
        source = "POLITY_TEND"
        if key != "tend_every_s" or not variable:
            source = place(path, f"voters.{key}")
        values[key] = seconds_in(source, key, value)
    # In this table 0 means none.
    if not values.get("strike_failed_after_s", 1):
        values["strike_failed_after_s"] = None
    return ReconcileSettings()._replace(**values)  # type: ignore[arg-type]


def _settings_of(tables: dict[str, dict[str, object]], path: str) -> dict[str, Any]:
    """Return the settings in the other tables, by the names of the fields of `Settings`.

    Few files have these tables, so their parsers are imported only then.
    """
    found: dict[str, Any] = {}
    if "direct" in tables:
        found["direct"] = direct_settings(tables["direct"], path)
    if "http" in tables:
        found["http"] = http_settings(tables["http"], path)
    if "watch" in tables:
        found["watch"] = watch_settings(tables["watch"], path)
    if "roles" in tables:
        found["roles"] = failover_policies(tables["roles"], path)
    return found


def _token(option: str | None, path: str | None, environ: Mapping[str, str]) -> str | None:
    """Return the RPC token: from the option's file, else from SERF_RPC_AUTH, else from `path`."""
    if not option and environ.get("SERF_RPC_AUTH"):
        return environ["SERF_RPC_AUTH"]
    if not path:
        return None

    try:
        token = unquoted(read_text(path))
    except (OSError, UnicodeDecodeError) as error:
        raise BadConfiguration(
            f"cannot read Serf's RPC token from {path}: {error}",
            hint="the file has only the token, on one line, and this user can read it",
        ) from error
    if not token:
        raise BadConfiguration(f"the file with Serf's RPC token is empty: {path}")
    if "\n" in token:
        raise BadConfiguration(
            f"the file with Serf's RPC token has several lines: {path}",
            hint="write only the token into it, the value of `rpc_auth` in Serf's configuration",
        )
    return token
