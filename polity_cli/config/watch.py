"""The settings of a watcher: the table [watch] in the configuration file, or options of `polity watch`."""

from typing import NamedTuple
from urllib.parse import urlsplit

from polity_cli.config.duration import seconds_in
from polity_cli.config.file import check_keys, mistake, path_in, place
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import BadInput


class WatchSettings(NamedTuple):
    """The names of the fields are the keys of the table. Without `roles` all roles are watched."""

    roles: tuple[str, ...] = ()
    exec: str | None = None
    exec_timeout_s: float = 60.0
    webhook: str | None = None
    secret_file: str | None = None
    webhook_timeout_s: float = 10.0
    every_s: float = 15.0


_TEXTS = ("exec", "webhook", "secret_file")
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
            "invalid webhook URL", hint="such as https://hooks.example.org/polity, with nothing around it"
        )
    if parts.username is not None or parts.password is not None:
        raise BadInput(
            "the webhook URL contains a user or a password, which every list of processes shows",
            hint="remove it: the signature proves who sent a request",
        )
    return url


def watch_settings(table: dict[str, object], path: str) -> WatchSettings:
    """Return the settings in the table [watch] of a file. Raises BadConfiguration."""
    values = dict(table)
    known = ("roles", *_TEXTS, *_SECONDS)
    check_keys(path, "watch", table, known, f"known settings in [watch]: {', '.join(known)}")
    roles = values.get("roles", [])
    if not isinstance(roles, list) or not all(isinstance(role, str) for role in roles):
        what = "watch.roles must be a list of texts"
        raise mistake(path, "watch.roles", what, 'write roles = ["backup", "primary"]')
    for key in _TEXTS:
        if key in values and (not isinstance(values[key], str) or not values[key]):
            raise mistake(path, f"watch.{key}", f"watch.{key} must be a text", f'write {key} = "..."')
    for key in _SECONDS:
        if key in values:
            values[key] = seconds_in(place(path, f"watch.{key}"), f"watch.{key}", values[key], 1e-3)
    if "secret_file" in values:
        values["secret_file"] = path_in(path, str(values["secret_file"]))
    if not values.get("exec") and not values.get("webhook"):
        what = "watch has neither exec nor webhook"
        raise mistake(path, "watch", what, "add exec, or webhook and secret_file")
    if ("webhook" in values) != ("secret_file" in values):
        what = "watch.webhook and watch.secret_file go together"
        raise mistake(path, "watch", what, "the secret signs the requests")

    try:
        for role in roles:
            check_role(role)
        if "webhook" in values:
            check_url(str(values["webhook"]))
    except BadInput as error:
        raise mistake(path, "watch", f"[watch] is invalid: {error}", error.hint) from error
    return WatchSettings()._replace(**{**values, "roles": tuple(roles)})  # type: ignore[arg-type]
