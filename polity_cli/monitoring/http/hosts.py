"""Rejects requests for unknown host names, as a defence against DNS rebinding.

A web site can point its own name at this node's address, and then read the responses through a visitor's
browser. Such a request has the site's name in its Host header. The server therefore accepts only IP
addresses, names that cannot exist in the public DNS, the node's own names, and `hosts` in the [http] section.
"""

import re
import socket
from fnmatch import fnmatchcase
from itertools import count

from polity_cli.core.config.http import HttpSettings
from polity_cli.monitoring.http.server import BadRequest
from polity_cli.system.log import logger, occurrence

_HEALTH_CHECK_ROUTES = ("/role/", "/health", "/ready")
"""Routes that accept any Host. Load balancers send arbitrary names, and a refusal would cause an outage."""
_PRIVATE_DOMAINS = ("*.localhost", "*.local", "*.internal", "*.home.arpa")
_ADDRESS_OR_LABEL = re.compile(r"\[[^]]*\]|\d+(\.\d+){3}|[^.]*")
_HOST = re.compile(rb"^host:(.*)", re.IGNORECASE | re.MULTILINE)
_KEEP_ALIVE = re.compile(rb"^connection:.*keep-alive", re.IGNORECASE | re.MULTILINE)
"""Browsers send this header, and scripts cannot remove it. Prometheus does not send it."""


class Hosts:
    """The host names for which the agent accepts requests."""

    def __init__(self, settings: HttpSettings) -> None:
        self._patterns = (*_PRIVATE_DOMAINS, *map(_normalize, settings.hosts))
        self._own_names = {_normalize(settings.host), _normalize(socket.gethostname())}
        self._refusals = count(1)

    def add(self, name: str) -> None:
        self._own_names.add(_normalize(name))

    def check(self, route: str, head: bytes) -> None:
        """Raise BadRequest if the Host header in `head` is not allowed for this route."""
        if route in _HEALTH_CHECK_ROUTES or (route == "/metrics" and not _KEEP_ALIVE.search(head)):
            return
        for value in _HOST.findall(head):
            name = _normalize(re.sub(r":\d*$", "", value.decode("latin-1").strip()))
            if not self._allows(name):
                reason = (
                    f"the host name {name[:255]!a} is not allowed. If it is yours, add it to `hosts` in the "
                    "[http] section of polity.toml, or use the node's IP address"
                )
                logger.warning("refused %s: %s", route, reason, extra=occurrence(next(self._refusals)))
                raise BadRequest(403, reason)

    def _allows(self, name: str) -> bool:
        return (
            _ADDRESS_OR_LABEL.fullmatch(name) is not None
            or name in self._own_names
            or any(fnmatchcase(name, pattern) for pattern in self._patterns)
        )


def _normalize(name: str) -> str:
    return name.lower().removesuffix(".")
