"""The host names under which the service answers."""

import socket
import threading

import pytest

from polity_cli.core.config.http import HttpSettings
from polity_cli.core.config.settings import Settings
from polity_cli.devcluster import wait_for
from polity_cli.monitoring.http.hosts import Hosts
from polity_cli.monitoring.http.server import BadRequest
from polity_cli.monitoring.http.service import HttpService
from polity_cli.monitoring.reports.store import ReportStore
from tests.monitoring.http.servers import _is_listening, ask

BROWSER = "Connection: keep-alive\r\n"


def allows(route, host, more=BROWSER, hosts=("Page.example.org", "*.example.net")):
    known = Hosts(HttpSettings("listen.example.org", hosts=hosts))
    known.add("db1.example.org")
    try:
        known.check(route, f"GET / HTTP/1.1\r\nhOst: {host}\r\n{more}\r\n".encode())
    except BadRequest:
        return False
    return True


def test_addresses_private_names_and_listed_names_are_answered():
    names = "10.0.0.1:7380 [::ffff:10.0.0.1]:80 localhost db1:7380 a.svc.cluster.local db1.example.org"
    names += " listen.example.org PAGE.example.org.:443 a.b.example.net"
    assert [name for name in ["", socket.gethostname(), *names.split()] if not allows("/", name)] == []
    assert allows("/", "other.example", hosts=("*",))


@pytest.mark.parametrize("route", ["/", "/status", "/metrics", "/page.js"])
def test_a_browser_request_with_an_unknown_host_name_is_rejected(route):
    names = "other.example:7380 10.0.0.1.other.example db1.other.example otherexample.net a.local.example"
    assert [name for name in names.split() if allows(route, name)] == []


def test_checks_and_prometheus_may_use_any_name():
    assert all(allows(route, "www.example") for route in ("/role/", "/health", "/ready"))
    assert allows("/metrics", "db1.example:7380", more="")
    assert not allows("/status", "db1.example:7380", more="")


def test_the_response_and_the_log_mention_the_hosts_setting(tmp_path, caplog):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    service = HttpService(
        Settings("", None, str(tmp_path), "polity", None, http=HttpSettings(*address)), ReportStore()
    )
    thread = threading.Thread(target=service.run, daemon=True)
    thread.start()
    try:
        wait_for(lambda: _is_listening(address), 10, "the server to listen")
        status, body = ask(address, b"GET /status HTTP/1.1\r\nHost: other.example\r\n\r\n")
        assert ask(address, b"GET / HTTP/1.0\r\n\r\n")[0] == 200
    finally:
        service.stop()
        thread.join(5)
    assert status == 403
    assert "'other.example' is not allowed. If it is yours, add it to `hosts`" in body
    assert body.strip() in caplog.text
