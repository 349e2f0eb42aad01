"""Implements the webhook sink, which delivers each change as a signed POST.

    Content-Type: application/json
    Idempotency-Key: 98a52cced82cde18/backup/7       cluster ID, role (percent-encoded), term
    X-Polity-Timestamp: 1789000000                   time of sending, in seconds since 1970
    X-Polity-Signature: sha256=...                   HMAC-SHA256 of "TIMESTAMP.BODY" with the secret, in hex

Only a 2xx answer confirms the delivery. Redirects are not followed, because the body would go to a server
that the user did not name.
"""

import codecs
import hashlib
import hmac
import json
from collections.abc import Callable
from concurrent import futures
from email.utils import parsedate_to_datetime
from types import ModuleType
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote, urlsplit

from polity_cli.errors import BadInput, Unfit
from polity_cli.roles.watch.outbox import RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed, DeliveryStopped
from polity_cli.system.clock import time
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.version import __version__

CONNECT_TIMEOUT_S = 5.0
"""Long enough for TCP to retransmit a lost SYN twice."""
MIN_SECRET_BYTES = 16
_TEMPORARY_REFUSALS = (408, 425, 429)
_MAX_UNFINISHED_REQUESTS = 4

T = TypeVar("T")


def import_requests() -> ModuleType:
    """Import the library `requests`. Raises Unfit if it is not installed."""
    try:
        # Optional: Debian's package only suggests it, because it depends on ten other packages.
        import requests  # noqa: PLC0415
    except ModuleNotFoundError as error:
        raise Unfit(
            "webhooks need the Python library requests",
            hint="install Debian's package python3-requests, or `pip install requests`",
        ) from error
    return requests


def read_secret(path: str) -> bytes:
    """Return the secret in a file, without a byte-order mark or surrounding whitespace. Raises BadInput.

    A secret may be any bytes, so it is not decoded.
    """
    try:
        with open(path, "rb") as file:
            secret = file.read().removeprefix(codecs.BOM_UTF8).strip()
    except OSError as error:
        raise BadInput(
            f"cannot read the webhook's secret from {path}: {error.strerror}",
            hint="the file must contain only the secret and be readable by this user; generate a secret "
            "with `openssl rand -hex 32`",
        ) from error
    if len(secret) < MIN_SECRET_BYTES:
        raise BadInput(
            f"the webhook's secret in {path} has {len(secret)} bytes; at least {MIN_SECRET_BYTES} are needed",
            hint="generate one with `openssl rand -hex 32`",
        )
    return secret


def idempotency_key(change: RoleChange) -> str:
    """Return the key of a tenure, which is the same from every node."""
    return f"{change.polity}/{quote(change.role, safe='')}/{change.term}"


def sign(secret: bytes, timestamp: str, body: bytes) -> str:
    """Return the signature's header. It covers the time too, so that an old request cannot be replayed."""
    return "sha256=" + hmac.new(secret, timestamp.encode() + b"." + body, hashlib.sha256).hexdigest()


def retry_after_s(header: str, now_s: float) -> float:
    """Parse a `Retry-After` header, a number or a date, into seconds. Return 0 if it is invalid."""
    if header.isascii() and header.isdigit():
        return float(header)
    try:
        return max(0.0, parsedate_to_datetime(header).timestamp() - now_s)
    except (ValueError, OverflowError):
        return 0.0


class _WebhookAnswer(NamedTuple):
    """The status code of a response, and the seconds of its `Retry-After`."""

    code: int
    pause_s: float


class BoundedRequests:
    """Limits the total duration of each request to one receiver. `receiver` is its name in errors."""

    def __init__(self, receiver: str, timeout_s: float, stop: Stop) -> None:
        self._receiver = receiver
        self._timeout_s = timeout_s
        self._stop_requested = stop
        self._unfinished: list[futures.Future[Any]] = []

    def call(self, post: Callable[[], T]) -> T:
        """Return `post()`, subject to the timeout. Raises DeliveryFailed and DeliveryStopped."""
        self._unfinished = [request for request in self._unfinished if not request.done()]
        if len(self._unfinished) >= _MAX_UNFINISHED_REQUESTS:
            raise DeliveryFailed(
                f"{self._receiver}: {_MAX_UNFINISHED_REQUESTS} earlier requests have not finished yet"
            )
        # The time-outs of a socket limit neither the DNS lookup nor an answer that arrives byte by byte. So
        # the request runs in a thread, which can be abandoned.
        request = run_in_thread("webhook request", post)
        self._unfinished.append(request)
        is_stopped = self._stop_requested.wait(CONNECT_TIMEOUT_S + self._timeout_s, until=request)
        if not request.done():
            if is_stopped:
                raise DeliveryStopped
            raise DeliveryFailed(f"{self._receiver}: no answer for {self._timeout_s:g} s")
        return request.result()


class WebhookSink:
    """Posts each change to `url`. Reads the secret for every request, so that it can be rotated.

    Setting `stop` aborts the wait for an answer.
    """

    name = "webhook"

    def __init__(
        self,
        url: str,
        secret_file: str,
        *,
        timeout_s: float,
        stop: Stop,
    ) -> None:
        self._requests = import_requests()
        self._url = url
        self._secret_file = secret_file
        self._timeout_s = timeout_s
        self._bounded = BoundedRequests(self._host(), timeout_s, stop)

    def deliver(self, change: RoleChange) -> None:
        code, pause_s = self._bounded.call(lambda: self._post(change))
        if 200 <= code < 300:
            return
        if 400 <= code < 500 and code not in _TEMPORARY_REFUSALS:
            raise DeliveryFailed(
                f"{self._host()} rejected the change with HTTP status {code}; it stays pending", pause_s
            )
        raise DeliveryFailed(f"{self._host()} returned HTTP status {code}", pause_s)

    def _post(self, change: RoleChange) -> _WebhookAnswer:
        try:
            secret = read_secret(self._secret_file)
        except BadInput as error:
            raise DeliveryFailed(str(error)) from error
        body, timestamp = json.dumps(change.data()).encode("ascii"), str(int(time()))
        try:
            # No connection pool: changes are so rare that an idle connection would time out in between.
            response = self._requests.post(
                self._url,
                data=body,
                headers={
                    "Content-Type": "application/json",
                    "User-Agent": f"polity/{__version__}",
                    "Idempotency-Key": idempotency_key(change),
                    "X-Polity-Timestamp": timestamp,
                    "X-Polity-Signature": sign(secret, timestamp, body),
                },
                timeout=(min(CONNECT_TIMEOUT_S, self._timeout_s), self._timeout_s),
                allow_redirects=False,
                stream=True,  # the response's body is not read, however long it is
            )
        # Some errors in addresses and answers are not a RequestException.
        except (self._requests.RequestException, OSError, ValueError) as error:
            raise DeliveryFailed(f"{self._host()}: {_reason(error)}") from error
        with response:
            return _WebhookAnswer(
                response.status_code, retry_after_s(response.headers.get("Retry-After", ""), time())
            )

    def _host(self) -> str:
        """Return the host for error messages; the rest of the URL may contain a secret."""
        return urlsplit(self._url).hostname or "the webhook"


def _reason(error: BaseException) -> str:
    """Return the text of the innermost error; the outer errors repeat the whole URL."""
    seen: set[int] = set()
    while id(error) not in seen:
        seen.add(id(error))
        inner = getattr(error, "reason", None) or next(
            (arg for arg in error.args if isinstance(arg, BaseException)), None
        )
        if not isinstance(inner, BaseException):
            break
        error = inner
    text = getattr(error, "strerror", None) or str(error)
    return text.rpartition(": ")[2].rpartition("] ")[2] or type(error).__name__
