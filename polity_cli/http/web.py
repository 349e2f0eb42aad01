"""The routes of the status page and its data: the files in `page/`, `/status` and `/metrics`."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path

from polity_cli.config.settings import Settings
from polity_cli.http.durations import Durations
from polity_cli.http.server import Response, Route
from polity_cli.status.status import Status
from polity_cli.system.threads import run_in_thread

_METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_FILES = {
    "/": ("index.html", "text/html; charset=utf-8"),
    "/page.css": ("page.css", "text/css; charset=utf-8"),
    "/page.js": ("page.js", "text/javascript; charset=utf-8"),
    "/icon.svg": ("icon.svg", "image/svg+xml"),
}
_HEADERS = (
    (
        "Content-Security-Policy",
        "default-src 'none'; connect-src 'self'; img-src 'self'; script-src 'self'; style-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("Referrer-Policy", "no-referrer"),
)


def routes(settings: Settings, durations: Durations) -> dict[str, Route]:
    """Return the routes by path."""
    # Every agent imports this module, but only an agent that serves HTTP should load prometheus_client.
    from polity_cli.http.metrics import Metrics  # noqa: PLC0415

    status = Status(settings)
    metrics = Metrics(settings, durations)
    return {
        **file_routes(),
        "/status": BlockingRoute(lambda: Response(200, "application/json", status.read().body)),
        "/metrics": BlockingRoute(lambda: Response(200, _METRICS_TYPE, metrics.text(status.read().data))),
    }


def file_routes() -> dict[str, Route]:
    return {path: _file_route(*file) for path, file in _FILES.items()}


def _file_route(name: str, content_type: str) -> Route:
    # Read the file now, because an upgrade may replace it while the agent runs.
    response = Response(200, content_type, (Path(__file__).parent / "page" / name).read_bytes(), _HEADERS)

    async def route(_: str) -> Response:
        return response

    return route


class BlockingRoute:
    """A route that calls `respond` in another thread. Clients that arrive meanwhile share the result."""

    def __init__(self, respond: Callable[[], Response]) -> None:
        self._respond = respond
        self._response: Future[Response] | None = None

    async def __call__(self, _: str) -> Response:
        if self._response is None or self._response.done():
            self._response = run_in_thread("http-status", self._respond)
        return await asyncio.wrap_future(self._response)
