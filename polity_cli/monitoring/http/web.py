"""Serves the status page (the files in `page/`), `/status`, `/metrics` and `/node-metrics`."""

from contextlib import suppress
from pathlib import Path

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer, connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import PolityError
from polity_cli.monitoring.http.durations import Durations
from polity_cli.monitoring.http.server import HttpResponse, Route
from polity_cli.monitoring.status.status import Status
from polity_cli.system.loop import Worker
lazy from polity_cli.monitoring.http.metrics import Metrics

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


def routes(settings: Settings, durations: Durations, dialer: Dialer | None = None) -> dict[str, Route]:
    """Return the routes by path."""
    status = Status(settings, client=Client(settings, dialer=dialer))
    metrics = Metrics(settings, durations)
    worker = Worker("http-status")  # one for all routes, because their objects are not thread-safe

    def status_json() -> HttpResponse:
        return HttpResponse(200, "application/json", status.read().body)

    def metrics_text() -> HttpResponse:
        return HttpResponse(200, _METRICS_TYPE, metrics.text(status.read().data))

    def node_metrics_text() -> HttpResponse:
        node = None
        with suppress(PolityError), connect_to_serf(settings, ANSWER_S) as serf:
            node = node_name(serf)
        return HttpResponse(200, _METRICS_TYPE, metrics.text({"node": node}))

    return {
        **file_routes(),
        "/status": lambda _: worker.share(status_json),
        "/metrics": lambda _: worker.share(metrics_text),
        "/node-metrics": lambda _: worker.share(node_metrics_text),
    }


def file_routes() -> dict[str, Route]:
    return {path: _file_route(*file) for path, file in _FILES.items()}


def _file_route(name: str, content_type: str) -> Route:
    # Read the file now, because an upgrade may replace it while the agent runs.
    response = HttpResponse(200, content_type, (Path(__file__).parent / "page" / name).read_bytes(), _HEADERS)

    async def route(_: str) -> HttpResponse:
        return response

    return route
