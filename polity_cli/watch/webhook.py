"""The webhook sink: delivers each change as a signed POST.

    Content-Type: application/json
    Idempotency-Key: 98a52cced82cde18/backup/7       polity, role (percent-encoded), term
    X-Polity-Timestamp: 1789000000                   time of sending, in seconds since 1970
    X-Polity-Signature: sha256=...                   HMAC-SHA256 of "TIMESTAMP.BODY" with the secret, in hex

Only a 2xx answer confirms the delivery. Redirections are not followed, because the body would go to a server
that the user did not name. `requests` is imported only if there is a webhook.
"""

import hashlib
import hmac
import json
import threading
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from time import monotonic, time
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from polity_cli.config.settings import unquoted
from polity_cli.errors import BadInput, Unfit
from polity_cli.system.text import RICH_TEXT, decoded
from polity_cli.version import __version__
from polity_cli.watch.outbox import RoleChange
from polity_cli.watch.sinks import DeliveryFailed, DeliveryStopped

CONNECT_TIMEOUT_S = 5.0
MIN_SECRET_BYTES = 16
_TEMPORARY_REFUSALS = (408, 425, 429)
_BAD_SIGNATURE = (400, 401, 403)
_MAX_HANGING = 4
_STOP_CHECK_S = 0.1


def read_secrets(path: str) -> tuple[bytes, ...]:
    """Return the secret from a file, without whitespace or quotes around it. Raises BadInput.

    If the file has quotes, a byte-order mark or UTF-16, its exact bytes follow as a second secret, because a
    receiver with a copy of the file may use those.
    """
    try:
        with open(path, "rb") as file:
            data = file.read()
    except OSError as error:
        raise BadInput(
            f"cannot read the webhook's secret from {path}: {error.strerror}",
            hint="the file has only the secret, and this user can read it: openssl rand -hex 32 makes one",
        ) from error
    as_is = data.strip()
    if len(as_is) < MIN_SECRET_BYTES:
        raise BadInput(
            f"the webhook's secret in {path} has {len(as_is)} bytes; at least {MIN_SECRET_BYTES} are needed",
            hint="openssl rand -hex 32 makes a good one",
        )
    try:
        secret = unquoted(decoded(data)).encode()
    except UnicodeDecodeError as error:
        if error.reason == RICH_TEXT:
            raise BadInput(f"cannot use {path}: {error.reason}", hint="save only the secret in it") from None
        return (as_is,)  # a secret may be any bytes
    return (secret,) if secret == as_is else (secret, as_is)


def idempotency_key(change: RoleChange) -> str:
    """Return the key of a tenure, which is the same from every node."""
    return f"{change.polity}/{quote(change.role, safe='')}/{change.term}"


def sign(secret: bytes, timestamp: str, body: bytes) -> str:
    """Return the signature's header. It covers the time too, so that an old request cannot be replayed."""
    return "sha256=" + hmac.new(secret, timestamp.encode() + b"." + body, hashlib.sha256).hexdigest()


def retry_after_s(header: str, now_s: float) -> float:
    """Return the seconds that a header `Retry-After` asks for, as a number or a date; 0 if it has neither."""
    if header.isascii() and header.isdigit():
        return float(header)
    try:
        return max(0.0, parsedate_to_datetime(header).timestamp() - now_s)
    except (ValueError, OverflowError):
        return 0.0


class _Answer(NamedTuple):
    """The status code of a response, and for how long the receiver wants no other request."""

    code: int
    pause_s: float


class _Request(threading.Thread):
    """One request in its own thread, which may be abandoned. It sets `answer` or `error`."""

    def __init__(self, post: Callable[[], _Answer], on_end: Callable[[], None]) -> None:
        super().__init__(name="webhook request", daemon=True)
        self._post = post
        self._on_end = on_end
        self.answer = _Answer(0, 0.0)
        self.error: Exception | None = None

    def run(self) -> None:
        try:
            self.answer = self._post()
        except Exception as error:  # noqa: BLE001 - raised again by `deliver`
            self.error = error
        finally:
            self._on_end()


class WebhookSink:
    """Posts each change to `url`. Reads the secret for every request, so that it can be replaced.

    Setting `stop` ends the wait for an answer.
    """

    name = "webhook"

    def __init__(
        self,
        url: str,
        secret_file: str,
        *,
        timeout_s: float,
        stop: threading.Event,
        now_s: Callable[[], float] = time,
    ) -> None:
        try:
            import requests
        except ModuleNotFoundError as error:  # Debian's package does without, as it brings ten others
            raise Unfit(
                "webhooks need the Python library requests",
                hint="install Debian's package python3-requests, or `pip install requests`",
            ) from error

        self._requests = requests
        self._url = url
        self._secret_file = secret_file
        self._timeout_s = timeout_s
        self._stop_requested = stop
        self._now_s = now_s
        self._slots = threading.Semaphore(_MAX_HANGING)

    def deliver(self, change: RoleChange) -> None:
        if not self._slots.acquire(blocking=False):
            raise DeliveryFailed(f"{self._host()}: {_MAX_HANGING} earlier requests have not ended yet")
        request = _Request(lambda: self._post(change), self._slots.release)
        request.start()
        # The time-outs of `requests` limit neither the DNS lookup nor an answer that arrives byte by byte.
        deadline = monotonic() + CONNECT_TIMEOUT_S + self._timeout_s
        while request.is_alive():
            request.join(_STOP_CHECK_S)
            if self._stop_requested.is_set():
                raise DeliveryStopped
            if monotonic() >= deadline:
                raise DeliveryFailed(f"{self._host()}: no answer for {self._timeout_s:g} s")
        if request.error is not None:
            raise request.error
        code, pause_s = request.answer.code, request.answer.pause_s
        if 200 <= code < 300:
            return
        if 400 <= code < 500 and code not in _TEMPORARY_REFUSALS:
            raise DeliveryFailed(f"{self._host()} refuses the change with {code}; it stays pending", pause_s)
        raise DeliveryFailed(f"{self._host()} answers {code}", pause_s)

    def _post(self, change: RoleChange) -> _Answer:
        try:
            secrets = read_secrets(self._secret_file)
        except BadInput as error:
            raise DeliveryFailed(str(error)) from error
        for secret in secrets:
            answer = self._post_signed(change, secret)
            if answer.code not in _BAD_SIGNATURE:
                break
        return answer

    def _post_signed(self, change: RoleChange, secret: bytes) -> _Answer:
        body, timestamp = json.dumps(change.data()).encode("ascii"), str(int(self._now_s()))
        try:
            # A new connection each time: changes are rare, so a kept one would be closed by the next change.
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
            return _Answer(
                response.status_code, retry_after_s(response.headers.get("Retry-After", ""), self._now_s())
            )

    def _host(self) -> str:
        """Return the host for error messages; the rest of the URL may contain a secret."""
        return urlsplit(self._url).hostname or "the webhook"


def _reason(error: BaseException) -> str:
    """Return the text of the innermost error; the outer ones repeat the whole URL."""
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
