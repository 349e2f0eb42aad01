"""Which program at Serf's RPC address gets the token."""

import errno
import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest

from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.config.settings import load
from polity_cli.errors import SerfUnreachable, SerfUntrusted
from polity_cli.serf import listener
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import follow
from polity_cli.system import systemd
from tests.serf.servers import LIMIT_S, Peer
from tests.support.needs import demand

KEY = "the token"
USERS = {"root": 0, "www-data": 33, "ann": 1000, "serf": 1001, "ops": 1002, "nobody": 65534}


@pytest.fixture(autouse=True)
def unit(monkeypatch):
    """A machine with these users, whose stopped serf.service runs as ops."""
    demand(None if os.geteuid() == 0 else "only root gives a socket to another user")
    by_uid = {uid: SimpleNamespace(pw_name=name) for name, uid in USERS.items()}
    monkeypatch.setattr(listener, "pwd", SimpleNamespace(getpwuid=by_uid.__getitem__))
    monkeypatch.setattr(listener, "_units_users", set())
    unit = SimpleNamespace(user="ops", uid=None)
    monkeypatch.setattr(systemd, "find_unit", {"serf.service": unit}.get)
    return unit


@contextmanager
def program(uid, bind="127.0.0.1", host="127.0.0.1", device=b""):
    """Accepts one connection for this user. Yields its address, and after the block has the tokens it got."""
    family = socket.AF_INET6 if ":" in bind else socket.AF_INET
    heard = []

    def serve():
        with server.accept()[0] as sock, suppress(EOFError, ConnectionError):
            os.fchown(sock.fileno(), uid, -1)
            sock.settimeout(LIMIT_S)
            peer = Peer(sock)
            peer.handshake()
            seq, body = peer.expect("auth")
            heard.append(body["AuthKey"])
            peer.answer(seq)

    with socket.socket(family) as server, ThreadPoolExecutor() as pool:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device)
        server.bind((bind, 0))
        server.listen()
        server.settimeout(LIMIT_S * 3)
        served = pool.submit(serve)
        yield f"{host}:{server.getsockname()[1]}", heard
        served.result()


def gets_token(uid, rpc_user="", **where):
    with program(uid, **where) as (addr, heard), suppress(SerfUntrusted):
        environ = {"SERF_RPC_ADDR": addr, "SERF_RPC_AUTH": KEY, "POLITY_RPC_USER": rpc_user}
        connect_to_serf(load(config=os.devnull, environ=environ)).close()
    return heard == [KEY]


@pytest.mark.parametrize("uid", [33, 1000, 10001, 61184, 65534, 100000])
@pytest.mark.parametrize("has_unit", [True, False])
def test_another_user_gets_no_token(monkeypatch, uid, has_unit):
    if not has_unit:
        monkeypatch.setattr(systemd, "find_unit", lambda _: None)
    assert not gets_token(uid)


@pytest.mark.parametrize("user", ["root", "serf", "ops"])
def test_serf_may_run_as_root_as_serf_or_as_the_user_of_its_unit(user):
    assert gets_token(USERS[user])


def test_the_dynamic_user_of_the_unit_is_trusted_but_its_id_is_not_saved(unit):
    unit.uid = 61184
    assert (gets_token(61184), gets_token(61185)) == (True, False)
    assert list(map(listener.serf_user_for, (61184, 10001, 1002, 0))) == ["", "10001", "ops", "root"]


def test_a_reconnection_does_not_depend_on_systemd(monkeypatch):
    assert gets_token(USERS["ops"])
    monkeypatch.setattr(systemd, "find_unit", lambda _: None)
    assert gets_token(USERS["ops"])


def test_serf_may_run_as_the_clients_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert gets_token(1000)


@pytest.mark.parametrize("rpc_user", ["ann", "1000"])
def test_with_rpc_user_set_only_that_user_and_root_get_the_token(rpc_user):
    assert [uid for uid in (*USERS.values(), 10001) if gets_token(uid, rpc_user)] == [0, 1000]


@pytest.mark.parametrize(
    "where",
    [{"bind": "::1", "host": "[::1]"}, {"bind": "::ffff:127.0.0.1"}, {"device": b"lo"}],
    ids=["IPv6", "IPv4 by an IPv6 socket", "bound to a device"],
)
def test_the_user_is_found_for_each_kind_of_socket(where):
    assert (gets_token(0, **where), gets_token(1000, **where)) == (True, False)


def test_a_later_auth_is_checked_too():
    with (
        program(1000) as (addr, heard),
        SerfClient.connect(addr) as serf,
        pytest.raises(SerfUntrusted, match="the user ann") as raised,
    ):
        serf.auth(KEY)
    assert heard == []
    assert 'serf_user="ann"' in raised.value.hint


def test_the_hint_names_what_the_caller_can_set():
    with program(1000) as (addr, _), pytest.raises(SerfUntrusted) as raised:
        SerfClient.connect(addr, auth_key=KEY)
    assert 'serf_user="ann"' in raised.value.hint
    assert "rpc_user" not in raised.value.hint.lower()
    with program(1000) as (addr, _), pytest.raises(SerfUntrusted) as raised:
        connect_to_serf(load(config=os.devnull, environ={"SERF_RPC_ADDR": addr, "SERF_RPC_AUTH": KEY}))
    assert 'rpc_user = "ann"' in raised.value.hint
    assert "serf_user" not in raised.value.hint


def test_a_follower_waits_for_the_real_serf():
    stop = threading.Event()
    errors = []

    def on_change(change):
        errors.append(type(change.error))
        stop.set()

    with program(1000) as (addr, _):
        list(follow(lambda: SerfClient.connect(addr, auth_key=KEY), wait=stop.wait, on_change=on_change))
    assert errors == [SerfUntrusted]


def test_a_sandbox_keeps_working_but_a_failure_sends_no_token(monkeypatch):
    def fail(*query):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(listener, "_connections", fail)
    code = errno.EAFNOSUPPORT
    assert gets_token(0)
    code = errno.EMFILE
    with pytest.raises(SerfUnreachable, match="cannot determine which user is listening"):
        gets_token(0)


def test_a_client_in_a_user_namespace_reaches_a_serf_outside():
    # Without a mapping, the client is nobody to itself. So it pretends to be a user of its namespace.
    script = (
        "import os, sys; from polity_cli.serf.client import SerfClient; os.geteuid = lambda: 1000; "
        f"SerfClient.connect(sys.argv[1], auth_key={KEY!r})"
    )
    is_refused = subprocess.run(["unshare", "--user", "true"]).returncode
    demand("user namespaces are refused" if is_refused else None)
    with program(0) as (addr, heard):
        subprocess.run(["unshare", "--user", sys.executable, "-c", script, addr], check=True)
    assert heard == [KEY]
