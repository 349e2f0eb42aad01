"""Parses the [notify] table, which sets where `polity agent` sends notifications.

A webhook URL is a secret, so error messages never quote one.
"""

from typing import Any, NamedTuple, override
lazy from urllib.parse import urlsplit

from polity_cli.core.config.duration import duration_setting
from polity_cli.core.config.file import check_keys, resolve_path, setting_error

URL_HINT = "write it as https://hooks.example.org/PATH, in ASCII and without spaces"
_FORMATS = ("slack", "text")
DEFAULT_RUNBOOK = "docs/operations/troubleshooting.md"
"""Stands for that page of the installed manual."""


class NotifySettings(NamedTuple):
    """The [notify] table, with one field for each key. One of `url`, `url_file` and `exec` is set."""

    url: str | None = None
    url_file: str | None = None
    format: str = "slack"
    exec: str | None = None
    heartbeat_url: str | None = None
    heartbeat_url_file: str | None = None
    name: str = "polity"
    runbook: str = DEFAULT_RUNBOOK
    warn_after_s: float = 900.0
    """Longer than a server takes to reboot, or a person to set up the next node."""
    timeout_s: float = 10.0

    @override
    def __repr__(self) -> str:
        return "NotifySettings(...)"


def is_url(text: str) -> bool:
    """Return whether `text` is an HTTP or HTTPS URL with a server."""
    try:
        parts = urlsplit(text)
        has_server = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return has_server and text.isascii() and text.isprintable() and " " not in text


def notify_settings(table: dict[str, object], path: str) -> NotifySettings:
    """Return the settings in the table [notify] of a file. Raises BadConfiguration."""
    known = NotifySettings._fields
    check_keys(path, "notify", table, known, f"known settings in [notify]: {', '.join(known)}")
    values = {key: _parse_value(path, key, value) for key, value in table.items()}
    receivers = [key for key in ("url", "url_file", "exec") if key in values]
    if not receivers:
        hint = 'add url_file = "FILE", a private file with the URL, or a command: exec = "..."'
        raise setting_error(path, "notify", "[notify] has no destination for its messages", hint)
    for keys in (receivers, [key for key in values if key.startswith("heartbeat_")]):
        if len(keys) > 1:
            message = f"[notify] has both {keys[0]} and {keys[1]}"
            raise setting_error(path, f"notify.{keys[1]}", message, "remove one of the two")
    return NotifySettings(**values)


def _parse_value(path: str, key: str, value: object) -> Any:
    name = f"notify.{key}"
    if key.endswith("_s"):
        return duration_setting(path, name, value, 1e-3)
    if not isinstance(value, str) or not value.strip() or "\0" in value:
        raise setting_error(path, name, f"{name} must be a string", f'write {key} = "..."')
    if key.endswith("url") and not is_url(value):
        raise setting_error(path, name, f"{name} is not a valid URL", URL_HINT)
    if key.endswith("_file") and "://" in value:
        hint = f'for the URL itself, write {key.removesuffix("_file")} = "..."'
        raise setting_error(path, name, f"{name} must be the path of a file", hint)
    if key == "format" and value not in _FORMATS:
        hint = 'write format = "slack" for Slack and Mattermost, or format = "text" for ntfy'
        raise setting_error(path, name, f"{name} is not a known format", hint)
    return resolve_path(path, value) if key.endswith("_file") else value
