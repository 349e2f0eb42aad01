"""Implements the webhook sink, which delivers each change as a signed POST.

    Content-Type: application/json
    Idempotency-Key: 98a52cced82cde18/backup/7       cluster ID, role (percent-encoded), term
    X-Polity-Timestamp: 1789000000                   time of sending, in seconds since 1970
    X-Polity-Signature: sha256=...                   HMAC-SHA256 of "TIMESTAMP.BODY" with the secret, in hex

Only a 2xx answer confirms the delivery.
"""

import codecs
import hashlib
import hmac
import json
from urllib.parse import quote, urlsplit

from polity_cli.core.config.file import MAX_BYTES
from polity_cli.errors import BadInput
from polity_cli.roles.watch.http_client import BoundedRequests, HttpAnswer, post
from polity_cli.roles.watch.outbox import RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed
from polity_cli.system.clock import time
from polity_cli.system.stop import Stop

MIN_SECRET_BYTES = 16
_TEMPORARY_REFUSALS = (408, 425, 429)


def read_secret(path: str) -> bytes:
    """Return the secret in a file, without a byte-order mark or surrounding whitespace. Raises BadInput.

    A secret may be any bytes, so it is not decoded.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise BadInput(
            f"cannot read the webhook's secret from {path}: {error.strerror}",
            hint="the file must contain only the secret and be readable by this user; generate a secret "
            "with `openssl rand -hex 32`",
        ) from error
    if len(data) > MAX_BYTES:
        raise BadInput(
            f"the webhook's secret in {path} is larger than 1 MiB",
            hint="generate one with `openssl rand -hex 32`",
        )
    secret = data.removeprefix(codecs.BOM_UTF8).strip()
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
        self._url = url
        self._secret_file = secret_file
        self._timeout_s = timeout_s
        self._bounded = BoundedRequests(self._host(), timeout_s, stop)

    def deliver(self, change: RoleChange) -> None:
        code, pause_s, _ = self._bounded.call(lambda: self._post(change))
        if 200 <= code < 300:
            return
        if 400 <= code < 500 and code not in _TEMPORARY_REFUSALS:
            raise DeliveryFailed(
                f"{self._host()} rejected the change with HTTP status {code}; it stays pending", pause_s
            )
        raise DeliveryFailed(f"{self._host()} returned HTTP status {code}", pause_s)

    def _post(self, change: RoleChange) -> HttpAnswer:
        try:
            secret = read_secret(self._secret_file)
        except BadInput as error:
            raise DeliveryFailed(str(error)) from error
        body, timestamp = json.dumps(change.data()).encode("ascii"), str(int(time()))
        headers = {
            "Content-Type": "application/json",
            "Idempotency-Key": idempotency_key(change),
            "X-Polity-Timestamp": timestamp,
            "X-Polity-Signature": sign(secret, timestamp, body),
        }
        try:
            return post(self._url, body, headers, timeout_s=self._timeout_s)
        except DeliveryFailed as error:
            raise DeliveryFailed(f"{self._host()}: {error}") from None

    def _host(self) -> str:
        """Return the host for error messages; the rest of the URL may contain a secret."""
        return urlsplit(self._url).hostname or "the webhook"
