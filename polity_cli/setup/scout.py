"""Lists the members of a cluster before this machine joins it, using a temporary Serf agent.

This detects a wrong key, a closed port or a duplicate name before any file is written. The node's own Serf
agent cannot safely test the name, because Serf resolves a conflict by shutting down one or both nodes.

The temporary agent is called the *scout*. The *seed* is the existing node that it contacts.
"""

import json
import secrets
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from polity_cli.doctor.serf_unit import last_error
from polity_cli.errors import BadInput, SerfError, SerfRequestError, SerfUnreachable, Unfit
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import GOSSIP_PORT
from polity_cli.serf.types import Member
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.keys import WHERE
from polity_cli.system.clock import sleep
from polity_cli.system.interfaces import source_towards
from polity_cli.system.process_exit import process_exit

SCOUT_PREFIX = "polity-join-"
_CONNECT_TIMEOUT_S = 5.0
_JOIN_TIMEOUT_S = 15.0
_LIFETIME_S = 40
"""The temporary agent has the encryption key, so it must exit even if this process is killed."""
_POLL_S = 0.02


class WrongKey(BadInput):
    pass


class ClosedPort(SerfUnreachable):
    pass


def scout_name(seed: GossipAddress) -> str:
    """Return the node name for the temporary agent.

    Every attempt uses the same name, so a successful join also prunes the entry that earlier attempts left.
    """
    return f"{SCOUT_PREFIX}{source_towards(seed.host)}"


def check_port(seed: GossipAddress) -> None:
    """Raise ClosedPort unless something accepts TCP connections at `seed`."""
    try:
        socket.create_connection(seed, _CONNECT_TIMEOUT_S).close()
    except ConnectionRefusedError:
        raise ClosedPort(
            f"{seed.host} refuses connections to TCP port {seed.port}",
            hint="run `polity init` there first, and join the address that it prints (--address changes "
            "it). If a firewall rejects the port, open it for TCP and UDP",
        ) from None
    except OSError as error:
        raise ClosedPort(
            f"TCP port {seed.port} of {seed.host} does not answer: {error.strerror or error}",
            hint=f"check the address, and open port {seed.port} for TCP and UDP between all nodes",
        ) from None


def members_at(seed: GossipAddress, key: str) -> list[Member]:
    """Return the members of the cluster of `seed`. `key` is "" for a cluster without encryption.

    Raises WrongKey, BadInput and SerfError.
    """
    name = scout_name(seed)
    with _temporary_agent(name, GossipAddress(source_towards(seed.host), 0), key) as serf:
        try:
            serf.join([str(seed)], timeout_s=_JOIN_TIMEOUT_S)
        except SerfRequestError as error:
            raise join_error(seed, error) from None
        members = [member for member in serf.members() if member.name != name]
        with suppress(SerfError):
            serf.leave(timeout_s=_JOIN_TIMEOUT_S)
    return members


def join_error(seed: GossipAddress, error: SerfRequestError) -> BadInput | SerfError:
    text = " ".join(str(error).split())
    if "could decrypt" in text:
        return WrongKey(f"the cluster at {seed.short} uses a different encryption key", hint=WHERE)
    if "encryption is not configured" in text:
        return WrongKey(
            f"the cluster at {seed.short} requires an encryption key, and this node has none", hint=WHERE
        )
    if "is not encrypted" in text:
        return WrongKey(
            f"the Serf agent at {seed.short} has no encryption key",
            hint="run `polity init` there first. If that cluster is meant to have no key, use --no-key",
        )
    return SerfUnreachable(
        f'cannot join {seed}; Serf reports: "{text}"',
        hint=f"use the address of a node with Serf's gossip port, which is usually {GOSSIP_PORT}",
    )


@contextmanager
def _temporary_agent(name: str, bind: GossipAddress, key: str) -> Iterator[SerfClient]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        rpc_addr = str(GossipAddress(*free.getsockname()))
    token = secrets.token_hex()
    config = {
        "node_name": name,
        "bind": str(bind),
        "encrypt_key": key,
        "rpc_addr": rpc_addr,
        "rpc_auth": token,
    }
    # On stdin the key stays out of files and process lists.
    command = [
        "timeout",
        str(_LIFETIME_S),
        serf_program(),
        "agent",
        "-config-file=/dev/stdin",
        "-log-level=err",
    ]
    agent = process_exit.start_child(
        lambda: subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            process_group=0,
        )
    )
    with agent:
        assert agent.stdin is not None
        assert agent.stdout is not None
        try:
            with agent.stdin:
                json.dump(config, agent.stdin)
            while agent.poll() is None:
                try:
                    serf = SerfClient.connect(rpc_addr, auth_key=token)
                except SerfUnreachable:
                    sleep(_POLL_S)
                    continue
                with serf:
                    yield serf
                return
            raise SerfUnreachable(f'Serf failed to start: "{last_error(agent.stdout)}"')
        finally:
            agent.terminate()


def serf_program() -> str:
    """Return the path of `serf`. Raises Unfit."""
    if path := shutil.which("serf"):
        return path
    raise Unfit("Serf is not installed", hint="run `apt-get install serf`, or put `serf` into the PATH")
