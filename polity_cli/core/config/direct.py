"""Parses the [direct] table, which sets where `polity agent` listens for connections from other nodes.

For example:

    [direct]
    listen = ":7374"      # or "10.0.0.1:7374", to override the address that Serf announces
    enabled = false       # send all messages through Serf
"""

from typing import NamedTuple

from polity_cli.core.config.file import check_keys, setting_error
from polity_cli.errors import BadInput
from polity_cli.serf.connection import parse_address

DEFAULT_PORT = 7374


class DirectSettings(NamedTuple):
    """The [direct] table. Without a host, the agent listens on the address that Serf announces."""

    enabled: bool = True
    host: str = ""
    port: int = DEFAULT_PORT


def direct_settings(table: dict[str, object], path: str) -> DirectSettings:
    """Return the settings in the table [direct] of a file. Raises BadConfiguration."""
    hint = f'[direct] has two settings: listen = ":{DEFAULT_PORT}" and enabled = false'
    check_keys(path, "direct", table, ("listen", "enabled"), hint)
    enabled = table.get("enabled", True)
    if not isinstance(enabled, bool):
        message = f"direct.enabled must be true or false, not {enabled!r}"
        raise setting_error(path, "direct.enabled", message, "write enabled = false")
    return DirectSettings(enabled, *_parse_listen(table.get("listen", f":{DEFAULT_PORT}"), path))


def _parse_listen(listen: object, path: str) -> tuple[str, int]:
    text = str(listen) if type(listen) in (int, str) else ""
    try:
        if text.startswith(":") or text.isdigit():
            return "", parse_address(f"any:{text.removeprefix(':')}")[1]
        return parse_address(text, DEFAULT_PORT)
    except BadInput:
        raise setting_error(
            path,
            "direct.listen",
            f"direct.listen must be an address with a port, not {listen!r}",
            f'write listen = "10.0.0.1:{DEFAULT_PORT}", or ":{DEFAULT_PORT}" for the address that Serf '
            "announces; [::] and 0.0.0.0 mean all addresses",
        ) from None
