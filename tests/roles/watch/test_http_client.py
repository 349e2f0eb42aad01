"""Webhooks and notifications trust the same certificates, use the same proxies, and give the same reasons."""

import os
import select
import socket
import socketserver
import ssl
import subprocess
import threading
from contextlib import contextmanager, suppress
from importlib.util import find_spec

import pytest

from polity_cli.core.config.notify import NotifySettings
from polity_cli.monitoring.notify.channel import Channel
from polity_cli.roles.watch import http_client
from polity_cli.roles.watch.sinks import DeliveryFailed
from polity_cli.roles.watch.webhook import WebhookSink
from polity_cli.system.stop import Stop
from tests.support.watching import change, receiver, secret_file


@pytest.fixture(params=["webhook", "notification"])
def send(request, tmp_path, monkeypatch):
    for name in list(os.environ):
        if name.upper().endswith(("_PROXY", "_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR")):
            monkeypatch.delenv(name)

    def send_to(url):
        if request.param == "webhook":
            WebhookSink(url, secret_file(tmp_path), timeout_s=20, stop=Stop()).deliver(change())
        else:
            Channel(NotifySettings(exec="true", heartbeat_url=url), "n1", Stop()).call_heartbeat_url()

    return send_to


def private_certificate(folder, name="IP:127.0.0.1"):
    """Write certs/own.pem in the form of a machine's certificate directory, and return a server's context."""
    (folder / "certs").mkdir()
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=test"
    script = f"{make} -addext subjectAltName={name} -keyout key -out certs/own.pem && openssl rehash certs"
    subprocess.run(script, shell=True, cwd=folder, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "certs/own.pem", folder / "key")
    return context


@pytest.mark.parametrize(
    ("variable", "path"),
    [("SSL_CERT_DIR", "certs"), ("SSL_CERT_FILE", "certs/own.pem"), ("REQUESTS_CA_BUNDLE", "certs/own.pem")],
)
def test_a_certificate_is_trusted_once_the_machine_has_it(send, tmp_path, monkeypatch, variable, path):
    with receiver(tls=private_certificate(tmp_path)) as server:
        url = server.url.replace("http", "https")
        with pytest.raises(DeliveryFailed, match=r"its certificate was rejected: self.signed certificate$"):
            send(url)
        monkeypatch.setenv(variable, str(tmp_path / path))
        send(url)
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    "bundle",
    [
        pytest.param("/etc/ssl/certs/ca-certificates.crt", id="Debian"),
        pytest.param("/etc/pki/tls/certs/ca-bundle.crt", id="RHEL 9"),
        pytest.param("/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", id="RHEL 10"),
        pytest.param("/etc/ssl/ca-bundle.pem", id="SUSE"),
    ],
)
def test_the_only_bundle_of_each_distribution_is_trusted(send, tmp_path, monkeypatch, bundle):
    monkeypatch.setattr(http_client, "BUNDLES", [f"{tmp_path}{path}" for path in http_client.BUNDLES])
    with receiver(tls=private_certificate(tmp_path)) as server:
        os.renames(tmp_path / "certs/own.pem", f"{tmp_path}{bundle}")
        send(server.url.replace("http", "https"))
    assert len(server.requests) == 1


@pytest.fixture
def company(tmp_path, monkeypatch):
    """Return a server's context whose CA has no key usage. The machine's last possible bundle has that CA."""
    request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    script = f"""{request} -x509 -subj /CN=company -keyout ca.key -out ca.crt &&
        {request} -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout server.key |
        openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy -out server.crt"""
    subprocess.run(script, shell=True, cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.setattr(http_client, "BUNDLES", (str(tmp_path / "missing"), str(tmp_path / "ca.crt")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.crt", tmp_path / "server.key")
    return context


@contextmanager
def tunnel(port, tls):
    """Run a proxy that connects each client to this local port. Yields its own port and the requests."""
    requests = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with (
                suppress(OSError),
                tls.wrap_socket(self.request, server_side=True) if tls else self.request as client,
                socket.create_connection(("127.0.0.1", port)) as server,
            ):
                requests.append(client.recv(65536).split()[0])
                client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
                while data := (source := select.select([client, server], [], [])[0][0]).recv(65536):
                    (server if source is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield proxy.server_address[1], requests
        finally:
            proxy.shutdown()


def test_a_ca_in_the_machines_bundle_is_trusted_unless_a_variable_names_another(
    send, company, tmp_path, monkeypatch
):
    private_certificate(tmp_path)
    with receiver(tls=company) as server:
        url = server.url.replace("http", "https")
        send(url)
        for variable in "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE":
            monkeypatch.setenv(variable, str(tmp_path / "certs/own.pem"))
            with pytest.raises(DeliveryFailed, match="its certificate was rejected"):
                send(url)
            monkeypatch.setenv(variable, str(tmp_path / "ca.crt"))
            send(url)
    assert len(server.requests) == 3


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_such_a_ca_is_trusted_behind_a_proxy_and_for_the_proxy_itself(send, company, monkeypatch, scheme):
    with (
        receiver(tls=company) as server,
        tunnel(server.port, company if scheme == "https" else None) as (port, requests),
    ):
        monkeypatch.setenv("https_proxy", f"{scheme}://127.0.0.1:{port}")
        send(server.url.replace("http", "https"))
        monkeypatch.setattr(http_client, "BUNDLES", ())
        with pytest.raises(DeliveryFailed, match="its certificate was rejected"):
            send(server.url.replace("http", "https"))
    assert (requests[0], len(server.requests)) == (b"CONNECT", 1)


def test_a_certificate_for_another_name_is_the_reason(send, tmp_path, monkeypatch):
    with receiver(tls=private_certificate(tmp_path, "DNS:other.example")) as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "certs/own.pem"))
        with pytest.raises(DeliveryFailed, match=r"its certificate was rejected: [\w ]+ mismatch$"):
            send(server.url.replace("http", "https"))


def test_a_server_without_tls_is_the_reason(send):
    with receiver() as server, pytest.raises(DeliveryFailed, match=r"the TLS handshake failed: [\w ]+$"):
        send(server.url.replace("http", "https"))


def test_the_proxy_is_used_except_for_the_hosts_in_no_proxy(send, monkeypatch):
    with receiver() as server, receiver() as proxy:
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.port}")
        send(server.url)
        with pytest.raises(DeliveryFailed, match="through the proxy: Tunnel connection failed: 501"):
            send(server.url.replace("http", "https"))
        monkeypatch.setenv("no_proxy", "127.0.0.0/8")
        send(server.url)
    assert ([request.path for request in proxy.requests], len(server.requests)) == ([server.url], 1)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_plain_proxy_that_is_written_with_https_is_explained(send, monkeypatch, scheme):
    with receiver() as server, receiver() as proxy:
        monkeypatch.setenv(f"{scheme}_proxy", f"https://127.0.0.1:{proxy.port}")
        with pytest.raises(DeliveryFailed, match="write http:// instead of https://"):
            send(server.url.replace("http", scheme))


def test_only_the_login_in_the_url_is_sent(send, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login anonymous password private\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with receiver() as server:
        send(server.url)
        send(server.url.replace("//", "//me:p%40ss@"))
    assert [request.headers.get("Authorization") for request in server.requests] == [
        None,
        "Basic bWU6cEBzcw==",
    ]


def test_missing_support_for_socks_is_the_reason(send, monkeypatch):
    if find_spec("socks"):
        pytest.skip("PySocks is installed")
    with receiver() as server:
        monkeypatch.setenv("all_proxy", f"socks5://127.0.0.1:{server.port}")
        with pytest.raises(DeliveryFailed, match=r"SOCKS proxy .* needs PySocks, which the Debian package"):
            send(server.url)
