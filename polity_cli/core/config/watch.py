"""Defines and validates a watcher's settings, from the [watch] table or the options of `polity watch`."""

from typing import NamedTuple
lazy from urllib.parse import urlsplit

from polity_cli.core.config.duration import duration_setting
from polity_cli.core.config.file import check_keys, resolve_path, setting_error
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadInput


class WatchSettings(NamedTuple):
    """The [watch] table, with one field for each key. Without `roles`, all roles are watched."""

    roles: tuple[str, ...] = ()
    exec: str | None = None
    exec_timeout_s: float = 60.0
    webhook: str | None = None
    secret_file: str | None = None
    webhook_timeout_s: float = 10.0
    every_s: float = 15.0


_STRINGS = ("exec", "webhook", "secret_file")
_SECONDS = ("exec_timeout_s", "webhook_timeout_s", "every_s")


def check_url(url: str) -> str:
    """Return a valid webhook URL unchanged. Raises BadInput."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and (parts.port or 1) > 0
    except ValueError:
        is_valid = False
    if not is_valid or any(c.isspace() or not c.isprintable() for c in url):
        raise BadInput(
            "invalid webhook URL", hint="use a URL such as https://hooks.example.org/polity, without spaces"
        )
    if parts.username is not None or parts.password is not None:
        raise BadInput(
            "the webhook URL contains a user or a password, which other users can see in the process list",
            hint="remove the user and password: the signature proves who sent a request",
        )
    return url


def watch_settings(table: dict[str, object], path: str) -> WatchSettings:
    """Return the settings in the table [watch] of a file. Raises BadConfiguration."""
    values = dict(table)
    known = ("roles", *_STRINGS, *_SECONDS)
    check_keys(path, "watch", table, known, f"known settings in [watch]: {', '.join(known)}")
    roles = values.get("roles", [])
    if not isinstance(roles, list) or not all(isinstance(role, str) for role in roles):
        message = "watch.roles must be a list of strings"
        raise setting_error(path, "watch.roles", message, 'write roles = ["backup", "primary"]')
    for key in _STRINGS:
        if key in values and (not isinstance(values[key], str) or not values[key]):
            raise setting_error(path, f"watch.{key}", f"watch.{key} must be a string", f'write {key} = "..."')
    for key in _SECONDS:
        if key in values:
            values[key] = duration_setting(path, f"watch.{key}", values[key], 1e-3)
    if "secret_file" in values:
        values["secret_file"] = resolve_path(path, str(values["secret_file"]))
    if not values.get("exec") and not values.get("webhook"):
        message = "watch has neither exec nor webhook"
        raise setting_error(path, "watch", message, "add exec, or webhook and secret_file")
    if ("webhook" in values) != ("secret_file" in values):
        message = "watch.webhook and watch.secret_file must be set together"
        raise setting_error(
            path, "watch", message, "set both; polity signs each webhook request with the secret in that file"
        )

    try:
        for role in roles:
            check_role(role)
        if "webhook" in values:
            check_url(str(values["webhook"]))
    except BadInput as error:
        raise setting_error(path, "watch", f"[watch] is invalid: {error}", error.hint) from error
    return WatchSettings()._replace(**{**values, "roles": tuple(roles)})  # type: ignore[arg-type]
