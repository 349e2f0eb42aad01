"""The page that shows the cluster, and the data behind it: the files of `page/`, `/status` and `/metrics`."""

import os
import threading
from collections.abc import Callable

from polity_cli.config.settings import Settings
from polity_cli.http.future import Future, complete
from polity_cli.http.metrics import Durations, Metrics
from polity_cli.http.server import Response, Route
from polity_cli.http.status import Status

METRICS = "text/plain; version=0.0.4; charset=utf-8"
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
    """Return the function of each path."""
    status = Status(settings)
    metrics = Metrics(settings, durations)
    return {
        **files(),
        "/status": Later(lambda: Response(200, "application/json", status.look().body)),
        "/metrics": Later(lambda: Response(200, METRICS, metrics.text(status.look().data))),
    }


def files() -> dict[str, Route]:
    """Read the page now, since an upgrade may replace its files while an agent runs."""
    return {path: _always(_file(*file)) for path, file in _FILES.items()}


class Later:
    """A route whose work is done in a thread of its own. Clients that ask meanwhile get the same response."""

    def __init__(self, work: Callable[[], Response]) -> None:
        self._work = work
        self._response: Future[Response] | None = None

    def __call__(self, _: str) -> Future[Response]:
        if self._response is None or self._response.done():
            self._response = Future()
            threading.Thread(
                target=complete, args=(self._response, self._work), name="look", daemon=True
            ).start()
        return self._response


def _file(name: str, content_type: str) -> Response:
    with open(os.path.join(os.path.dirname(__file__), "page", name), "rb") as file:
        return Response(200, content_type, file.read(), _HEADERS)


def _always(response: Response) -> Route:
    return lambda _: response
