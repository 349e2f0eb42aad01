"""Posts to the receivers of webhooks and notifications.

A URL often contains a secret, so no error includes a part of the URL or of the response, which might repeat
it. Redirects are not followed, because the body would go to a server that the user did not name.
"""

import os
import ssl
from collections.abc import Callable, Iterator, Mapping
from concurrent import futures
from email.utils import parsedate_to_datetime
from http.client import HTTPException
from typing import Any, NamedTuple, override
from urllib.parse import unquote_to_bytes, urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.utils import get_environ_proxies, select_proxy
from urllib3.util import create_urllib3_context

from polity_cli.roles.watch.sinks import DeliveryFailed, DeliveryStopped
from polity_cli.system.clock import time
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.version import __version__

CONNECT_TIMEOUT_S = 5.0
"""Long enough for TCP to retransmit a lost SYN twice."""
_MAX_UNFINISHED_REQUESTS = 4
BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian
    "/etc/pki/tls/certs/ca-bundle.crt",  # Red Hat up to release 9
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # later Red Hat, and Fedora
    "/etc/ssl/ca-bundle.pem",  # SUSE
)
"""Where the machine keeps its certificates. A Python with its own OpenSSL looks elsewhere."""


class HttpAnswer(NamedTuple):
    """The status code of a response, the seconds of its `Retry-After`, and the start of its body."""

    code: int
    pause_s: float
    start: bytes


class _MachineCertificates(HTTPAdapter):
    """Trusts what curl trusts. The lists that come with `requests` or with Python lack private CAs."""

    def __init__(self) -> None:
        super().__init__()
        self._context = create_urllib3_context()
        # The strict checks reject a CA without a key usage, as `openssl req -x509` creates it.
        self._context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    @override
    def cert_verify(self, conn: Any, url: str, verify: bool | str, cert: Any) -> None:
        """Load the certificates now, because urllib3 loads none for a proxy that has a context."""
        super().cert_verify(conn, url, verify, cert)  # type: ignore[no-untyped-call]
        file, folder = conn.ca_certs, conn.ca_cert_dir
        if verify is True:  # otherwise it is the path in REQUESTS_CA_BUNDLE
            paths = ssl.get_default_verify_paths()
            files = os.environ.get("SSL_CERT_FILE", ""), *BUNDLES
            file, folder = next(filter(os.path.isfile, files), paths.cafile), paths.capath
        if file or folder:
            self._context.load_verify_locations(file, folder)
        conn.ca_certs = conn.ca_cert_dir = None

    @override
    def build_connection_pool_key_attributes(self, *args: Any, **options: Any) -> Any:
        """Set the context for the receiver. One from `init_poolmanager` would not apply behind a proxy."""
        host, pool = super().build_connection_pool_key_attributes(*args, **options)
        return host, {**pool, "ssl_context": self._context}

    @override
    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        """Set the context for a proxy that uses TLS itself."""
        if proxy.lower().startswith("https://"):
            options["proxy_ssl_context"] = self._context
        return super().proxy_manager_for(proxy, **options)


def post(
    url: str, body: bytes, headers: Mapping[str, str], *, timeout_s: float, read_bytes: int = 0
) -> HttpAnswer:
    """Send one request, and read at most `read_bytes` of the response's body. Raises DeliveryFailed."""
    try:
        # No connection pool: messages are so rare that an idle connection would time out in between.
        with requests.Session() as session:
            session.mount("https://", _MachineCertificates())
            with session.post(
                url,
                data=body,
                headers={"User-Agent": f"polity/{__version__}", **headers},
                auth=_login_in(url),
                timeout=timeout_s,
                allow_redirects=False,
                stream=True,
            ) as response:
                start = next(response.iter_content(read_bytes), b"") if read_bytes else b""
                pause_s = retry_after_s(response.headers.get("Retry-After", ""), time())
                return HttpAnswer(response.status_code, pause_s, start)
    except (OSError, ValueError) as error:  # these include the errors of `requests`
        through = " through the proxy" if isinstance(error, requests.exceptions.ProxyError) else ""
        reason = _reason(error) + _proxy_hint(url, error)
        raise DeliveryFailed(f"cannot reach the receiver{through}: {reason}") from None


def _proxy_hint(url: str, error: BaseException) -> str:
    """Return advice if a proxy that is written with https:// may speak plain HTTP, as most proxies do.

    Such a proxy either answers the handshake with text, or waits for the end of a line.
    """
    if not any(type(cause) in (ssl.SSLError, ssl.SSLEOFError, TimeoutError) for cause in _causes(error)):
        return ""
    proxy = select_proxy(url, get_environ_proxies(url)) or ""
    if not proxy.lower().startswith("https://"):
        return ""
    return ". Unless the proxy itself uses TLS, write http:// instead of https:// in its environment variable"


def _login_in(url: str) -> Any:
    """Return the URL's login for `auth=`. It is never None, or `requests` would send one from ~/.netrc."""
    parts = urlsplit(url)
    if parts.username is None:
        return lambda request: request
    return unquote_to_bytes(parts.username), unquote_to_bytes(parts.password or "")


def _reason(error: BaseException) -> str:
    """Describe why a request failed. Only the system's own errors are quoted: the others repeat the URL."""
    for cause in _causes(error):
        match cause:
            case ssl.SSLCertVerificationError():
                # After the comma, OpenSSL names the host.
                return f"its certificate was rejected: {cause.verify_message.partition(',')[0]}"
            case ssl.SSLError():
                return f"the TLS handshake failed: {(cause.reason or 'no answer').replace('_', ' ').lower()}"
            case TimeoutError():
                return "no answer within the timeout"
            case OSError(strerror=str(text)):
                return text
            case requests.exceptions.InvalidSchema() if "SOCKS" in str(cause):
                return "the SOCKS proxy in the environment needs PySocks, which the Debian package lacks"
            case HTTPException():
                return "its response is not valid HTTP"
            case OSError(args=[str(text)]) if text.startswith(("Tunnel connection", "Could not find")):
                return text  # the proxy's refusal, or a missing REQUESTS_CA_BUNDLE
    return "the URL or the proxy setting is invalid"


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        # urllib3 keeps the TLS error of a proxy only in the arguments of its own error.
        wrapped = [argument for argument in error.args if isinstance(argument, BaseException)]
        error = error.__cause__ or error.__context__ or next(iter(wrapped), None)


def retry_after_s(header: str, now_s: float) -> float:
    """Parse a `Retry-After` header, a number or a date, into seconds. Return 0 if it is invalid."""
    if header.isascii() and header.isdigit():
        return float(header)
    try:
        return max(0.0, parsedate_to_datetime(header).timestamp() - now_s)
    except ValueError, OverflowError:
        return 0.0


class BoundedRequests:
    """Limits the total duration of each request to one receiver. `receiver` is its name in errors."""

    def __init__(self, receiver: str, timeout_s: float, stop: Stop) -> None:
        self._receiver = receiver
        self._timeout_s = timeout_s
        self._stop_requested = stop
        self._unfinished: list[futures.Future[Any]] = []

    def call[T](self, post: Callable[[], T]) -> T:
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
