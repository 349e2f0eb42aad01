"""Decides whether it is safe to send the RPC token to the process at Serf's address.

The token is sent in plain text, and Serf does not authenticate itself first. While Serf is down, any local
user can listen on its port, so the client asks the kernel which user accepted the connection.
"""

import errno
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from polity_cli.errors import SerfUntrusted
lazy from polity_cli.system import systemd

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import pwd

# sock_diag(7). Unlike /proc/net/tcp, it stays quick on a machine with many connections.
_NETLINK_SOCK_DIAG, _BY_FAMILY, _DUMP_REQUEST, _ERROR, _DONE = 4, 20, 0x301, 2, 3
_ALL_STATES = 0xFFFFFFFF
_HEADER = struct.Struct("=IHH8x")
_REQUEST = struct.Struct("=BB2xI4s44x")
_SOCKET = struct.Struct("=8x16s16s24xI")
_V4_MAPPED = bytes(10) + b"\xff\xff"
_UNSUPPORTED_ERRNOS = (
    errno.EAFNOSUPPORT,
    errno.EPROTONOSUPPORT,
    errno.EOPNOTSUPP,
    errno.ENOENT,
    errno.EPERM,
    errno.EACCES,
)
"""The errors of a kernel without sock_diag, and of a sandbox that forbids it."""
_units_users: set[int] = set()
"""The UIDs that systemd has confirmed for serf.service, so that a reconnection does not depend on it."""


def check_listener(sock: socket.socket, addr: str, serf_user: str | None) -> None:
    """Raise SerfUntrusted unless the peer is trusted with the token. Raises OSError.

    The peer must have responded once. Until it accepts the connection, the kernel may report root as the
    owner.
    """
    check_user(_peer_uid(sock), addr, serf_user)


def check_user(uid: int | None, addr: str, serf_user: str | None) -> None:
    """Raise SerfUntrusted unless this user is trusted with the token. An unknown user (None) passes."""
    if uid is None or uid in (0, os.geteuid()):
        return
    if _is_user(uid, serf_user) if serf_user else _is_trusted_by_default(uid):
        return
    user = account_name(uid) or str(uid)
    error = SerfUntrusted(
        f"not sending the Serf RPC token: the program at {addr} runs as the user {user}, "
        "which is not trusted",
        hint=_hint(f'pass serf_user="{user}" to SerfClient'),
    )
    error.user = user
    raise error


@contextmanager
def hinting_at_rpc_user() -> Iterator[None]:
    """Make a SerfUntrusted name the setting `rpc_user`, for a caller that takes `serf_user` from there."""
    try:
        yield
    except SerfUntrusted as error:
        error.hint = _hint(f'set rpc_user = "{error.user}" in polity.toml, or POLITY_RPC_USER')
        raise


def _hint(remedy: str) -> str:
    return f"run `ss -ltnp` to identify the program. If it is your Serf agent, {remedy}. Otherwise stop it"


def serf_user_for(uid: int) -> str:
    """Return the `serf_user` that trusts this user from now on, or "" if the UID does not identify one."""
    if uid != 0 and _is_unmapped_uid(uid):
        return ""
    if name := account_name(uid):
        return name
    return "" if _is_units_user(uid) else str(uid)  # with DynamicUser=, the UID may change


def _is_trusted_by_default(uid: int) -> bool:
    return _is_user(uid, "serf") or _is_unmapped_uid(uid) or _is_units_user(uid)


def _is_units_user(uid: int) -> bool:
    """Return whether serf.service runs as this user, or is configured to."""
    if uid not in _units_users:
        unit = systemd.find_unit("serf.service")
        if unit is not None and (uid == unit.uid or _is_user(uid, unit.user)):
            _units_users.add(uid)
    return uid in _units_users


def _is_user(uid: int, user: str) -> bool:
    return bool(user) and (user == str(uid) or user == account_name(uid))


def _is_unmapped_uid(uid: int) -> bool:
    """Return whether this UID represents the users outside the current user namespace.

    A user namespace that shares the host's network sees all of them, including root, as a single UID.
    """
    with suppress(OSError):
        return os.stat("/proc/net/tcp").st_uid == uid
    return False


def account_name(uid: int) -> str:
    """Return the name of a user, or "" if the ID has no account."""
    with suppress(KeyError):
        return pwd.getpwuid(uid).pw_name
    return ""


def _peer_uid(sock: socket.socket) -> int | None:
    """Return the peer's UID, or None if it is outside this network namespace or cannot be determined."""
    (there, their_port, *_), (here, my_port, *_) = sock.getpeername(), sock.getsockname()
    hosts = [socket.inet_pton(sock.family, host.partition("%")[0]) for host in (there, here)]
    wanted = [host if len(host) == 16 else _V4_MAPPED + host for host in hosts]
    try:
        for family in (socket.AF_INET, socket.AF_INET6):  # a listener at :: accepts IPv4 too
            for host, peer, uid in _connections(family, their_port, my_port):
                ends = [end if family == socket.AF_INET6 else _V4_MAPPED + end[:4] for end in (host, peer)]
                if ends == wanted:
                    return uid
    except OSError as error:
        if error.errno not in _UNSUPPORTED_ERRNOS:
            raise
    return None


def _connections(family: int, port: int, peer_port: int) -> Iterator[tuple[bytes, bytes, int]]:
    """Yield the address, the peer's address and the owner of each TCP socket with these ports."""
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_STATES, struct.pack(">HH", port, peer_port))
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _BY_FAMILY, _DUMP_REQUEST) + request)
        data = b""
        while True:
            data = data or kernel.recv(1 << 15)
            length, kind, _ = _HEADER.unpack_from(data)
            if kind in (_ERROR, _DONE):
                if code := -struct.unpack_from("=i", data, _HEADER.size)[0]:
                    raise OSError(code, os.strerror(code))
                return
            yield _SOCKET.unpack_from(data, _HEADER.size)
            data = data[(length + 3) & ~3 :]
