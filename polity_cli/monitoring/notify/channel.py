"""Delivers messages to the URL or command in the [notify] section, and calls the heartbeat URL.

Delivery errors appear in logs and in the node's status report. URLs often contain secrets, so an error never
includes part of the URL or of the response, which might repeat it. This module uses `urllib`, which is
sufficient, because the Debian package is installed without `requests`.
"""

import json
import os
import ssl
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.client import HTTPException
from urllib.error import URLError
from urllib.parse import unquote_to_bytes, urlsplit
from urllib.request import HTTPHandler, HTTPSHandler, OpenerDirector, ProxyHandler, Request, UnknownHandler

from polity_cli.core.config.environment import unquoted
from polity_cli.core.config.file import read_text
from polity_cli.core.config.notify import URL_HINT, NotifySettings, is_url
from polity_cli.monitoring.notify.message import Message, for_chat
from polity_cli.roles.watch.sinks import CommandSink, DeliveryFailed
from polity_cli.roles.watch.webhook import BoundedRequests, retry_after_s
from polity_cli.system.clock import time
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.version import __version__

_PLAIN_TEXT_TYPE = "text/plain; charset=utf-8"
_MAY_MEAN_TOO_LONG = (400, 413, 422)
"""Only 413 means "too long", but chat services reject a long text like any other invalid field."""


class _MayBeTooLong(DeliveryFailed):
    """The receiver has refused the request in a way that a shorter message may avoid."""


class Channel:
    """Sends messages and heartbeats. Both operations raise DeliveryFailed and DeliveryStopped.

    URL files are read for each request, so a URL can be rotated.
    """

    def __init__(self, settings: NotifySettings, node: str, stop: Stop) -> None:
        self.has_heartbeat = bool(settings.heartbeat_url or settings.heartbeat_url_file)
        self._settings = settings
        self._node = node
        self._stop = stop
        self._messages = BoundedRequests("the receiver", settings.timeout_s, stop)
        self._heartbeats = BoundedRequests("the receiver", settings.timeout_s, stop)

    def send(self, message: Message, *shorter: Message) -> None:
        """Deliver the message. If a URL refuses it, try the `shorter` versions within the same time limit."""
        if self._settings.exec:
            self._run_command(self._settings.exec, message)
        else:
            self._messages.call(lambda: self._post_what_fits([message, *shorter]))

    def _post_what_fits(self, versions: Sequence[Message]) -> None:
        url = self._settings.url or read_url(self._settings.url_file)
        for message in versions[:-1]:
            try:
                self._post_message(url, message)
                return
            except _MayBeTooLong as refusal:
                logger.info("notify: %s; retrying with a shorter message", refusal)
        self._post_message(url, versions[-1])

    def _post_message(self, url: str, message: Message) -> None:
        if self._settings.format == "slack":
            self._post(url, json.dumps({"text": for_chat(message.text)}), "application/json")
        else:
            self._post(url, message.text, _PLAIN_TEXT_TYPE)

    def call_heartbeat_url(self) -> None:
        """Send a request to the heartbeat URL."""
        url = self._settings.heartbeat_url
        path = self._settings.heartbeat_url_file
        self._heartbeats.call(lambda: self._post(url or read_url(path), "", _PLAIN_TEXT_TYPE))

    def _run_command(self, command: str, message: Message) -> None:
        variables = {
            "POLITY_SUBJECT": message.subject,
            "POLITY_MESSAGE": message.text,
            "POLITY_LEVEL": message.level,
            "POLITY_NODE": self._node,
        }
        sink = CommandSink(command, timeout_s=self._settings.timeout_s, lock_path=None, stop=self._stop)
        try:
            with _pipe_with(f"{message.text}\n") as stdin:
                sink.run(variables, stdin=stdin)
        except OSError as error:
            raise DeliveryFailed(f"cannot start the command: {error.strerror}") from error

    def _post(self, url: str, body: str, content_type: str) -> None:
        headers = {"Content-Type": content_type, "User-Agent": f"polity/{__version__}"}
        parts = urlsplit(url)
        login, _, server = parts.netloc.rpartition("@")
        if login:
            headers["Authorization"] = f"Basic {b64encode(unquote_to_bytes(login)).decode()}"
        opener = OpenerDirector()  # omits the redirect handler, which could contact other servers
        for handler in (ProxyHandler(), HTTPHandler(), HTTPSHandler(), UnknownHandler()):
            opener.add_handler(handler)
        try:
            request = Request(parts._replace(netloc=server).geturl(), body.encode(), headers)
            with opener.open(request, timeout=self._settings.timeout_s) as response:
                code = response.status
                pause = response.headers.get("Retry-After", "")
        except (OSError, HTTPException, ValueError) as error:
            raise DeliveryFailed(f"cannot reach the receiver: {_reason(error)}") from None
        if 200 <= code < 300:
            return
        why = f"the receiver returned HTTP {code}"
        if 300 <= code < 400:
            why += ", and polity does not follow redirects"
        failure = _MayBeTooLong if code in _MAY_MEAN_TOO_LONG else DeliveryFailed
        raise failure(why, retry_after_s(pause, time()))


@contextmanager
def _pipe_with(text: str) -> Iterator[int]:
    """Yield the descriptor of a pipe from which `text` can be read.

    A pipe needs no disk space, and some builds of Python lack `os.memfd_create`. Even the smallest pipe
    holds a whole message, so the write does not wait for a reader.
    """
    reader, writer = os.pipe()
    try:
        with open(writer, "wb") as file:
            file.write(text.encode())
        yield reader
    finally:
        os.close(reader)


def read_url(path: str | None) -> str:
    """Return the URL in a file. Raises DeliveryFailed."""
    try:
        url = unquoted(read_text(path or ""))
    except OSError as error:
        raise DeliveryFailed(f"cannot read the URL from {path}: {error.strerror}") from None
    if not is_url(url):
        raise DeliveryFailed(f"{path} must contain only a URL: {URL_HINT}")
    return url


def _reason(error: object) -> str:
    """Describe why a request failed, without revealing any part of the URL."""
    match error:
        case URLError():
            return _reason(error.reason)
        case ssl.SSLCertVerificationError():
            return "its certificate has expired, is for another name, or is not trusted (see ca-certificates)"
        case ssl.SSLError():
            return "the TLS handshake failed"
        case TimeoutError():
            return "no answer within timeout_s"
        case OSError(strerror=str(text)):
            return text
        case HTTPException():
            return "its response is not valid HTTP"
    return "its host name is invalid, or the proxy refuses it"
