"""Sends one request straight to other agents, for when the local agent is unavailable."""

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress

from polity_cli.system.threads import run_in_thread
from polity_cli.transport.endpoint import Peer
from polity_cli.transport.exchange.connection import PEER_ERRORS, connect_to_peer
from polity_cli.transport.exchange.tls import client_context


def visit(peers: Mapping[str, Peer], message: bytes, timeout_s: float) -> dict[str, bytes]:
    """Return the answers that arrive in time, by node."""
    answers, context = dict[str, bytes](), client_context()

    async def ask(node: str) -> None:
        with suppress(*PEER_ERRORS):
            async with asyncio.timeout(timeout_s):
                with closing(await connect_to_peer(*peers[node], context)) as connection:
                    connection.send(1, message)
                    answers[node] = (await connection.receive())[1]

    async def ask_all() -> None:
        await asyncio.gather(*map(ask, peers))

    # The calling thread may already have an event loop. The suppressed errors occur when the process runs out
    # of threads or file descriptors.
    with suppress(RuntimeError, OSError):
        run_in_thread("polity visit", lambda: asyncio.run(ask_all())).result()
    return answers
