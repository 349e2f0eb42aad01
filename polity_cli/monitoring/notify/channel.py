"""Delivers messages to the URL or command in the [notify] section, and calls the heartbeat URL.

Delivery errors appear in logs and in the node's status report, so they never include a part of the URL.
"""

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from polity_cli.core.config.file import read_text
from polity_cli.core.config.notify import URL_HINT, NotifySettings, is_url
from polity_cli.monitoring.notify.message import Message, for_chat
from polity_cli.roles.watch.http_client import BoundedRequests, post
from polity_cli.roles.watch.sinks import CommandSink, DeliveryFailed
from polity_cli.system.log import logger
from polity_cli.system.shell import unquoted
from polity_cli.system.stop import Stop

_PLAIN_TEXT_TYPE = "text/plain; charset=utf-8"
_MAY_MEAN_TOO_LONG = (400, 413, 422)
"""Only 413 means "too long", but chat services reject a long text like any other invalid field."""
_UNKNOWN_CHECK = b"OK (not found)"
"""The answer of Healthchecks, with status 200, to a heartbeat that it ignores."""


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
        self._heartbeats.call(self._post_heartbeat)

    def _post_heartbeat(self) -> None:
        url = self._settings.heartbeat_url or read_url(self._settings.heartbeat_url_file)
        if self._post(url, "", _PLAIN_TEXT_TYPE, read_bytes=len(_UNKNOWN_CHECK)) == _UNKNOWN_CHECK:
            raise DeliveryFailed('the receiver answered "OK (not found)": it has no check with this URL')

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

    def _post(self, url: str, body: str, content_type: str, *, read_bytes: int = 0) -> bytes:
        headers = {"Content-Type": content_type}
        timeout_s = self._settings.timeout_s
        code, pause_s, start = post(url, body.encode(), headers, timeout_s=timeout_s, read_bytes=read_bytes)
        if 200 <= code < 300:
            return start
        why = f"the receiver returned HTTP {code}"
        if 300 <= code < 400:
            why += ", and polity does not follow redirects"
        failure = _MayBeTooLong if code in _MAY_MEAN_TOO_LONG else DeliveryFailed
        raise failure(why, pause_s)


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
