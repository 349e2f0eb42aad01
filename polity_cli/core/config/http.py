"""Parses the [http] table, which turns on the HTTP server of `polity agent`.

For example:

    [http]
    listen = "127.0.0.1:7380"      # "0.0.0.0:7380" and "[::]:7380" mean all addresses
    hosts = ["polity.example.org"] # additional host names to accept; see `monitoring/http/hosts.py`
"""

import re
from typing import NamedTuple

from polity_cli.core.config.file import check_keys, setting_error
from polity_cli.errors import BadInput
from polity_cli.serf.connection import parse_address

DEFAULT_PORT = 7380
_HOST = r"\*|(\*\.)?[\w-]+(\.[\w-]+)*\.?"


class HttpSettings(NamedTuple):
    host: str
    port: int = DEFAULT_PORT
    hosts: tuple[str, ...] = ()


def http_settings(table: dict[str, object], path: str) -> HttpSettings:
    """Return the settings in the table [http] of a file. Raises BadConfiguration."""
    hint = f'[http] has two settings: listen = "127.0.0.1:{DEFAULT_PORT}" and hosts = ["polity.example.org"]'
    check_keys(path, "http", table, ("listen", "hosts"), hint)
    hosts = table.get("hosts", [])
    if not isinstance(hosts, list) or not all(
        isinstance(name, str) and re.fullmatch(_HOST, name, re.ASCII) for name in hosts
    ):
        raise setting_error(
            path,
            "http.hosts",
            f"http.hosts must be a list of host names, not {hosts!r}",
            'write hosts = ["polity.example.org", "*.example.net"], without scheme or port; "*" allows all',
        )
    listen = table.get("listen", "")
    try:
        host, port = parse_address(listen if isinstance(listen, str) else "", DEFAULT_PORT)
        if host.isdigit() or host == "*":
            raise BadInput("the host is missing")
        return HttpSettings(host, port, tuple(hosts))
    except BadInput:
        raise setting_error(
            path,
            "http.listen" if "listen" in table else "http",
            f"http.listen must be an address with a port, not {listen!r}",
            f'write listen = "127.0.0.1:{DEFAULT_PORT}" for this machine alone, or "0.0.0.0:{DEFAULT_PORT}" '
            "for all addresses",
        ) from None
