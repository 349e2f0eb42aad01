"""Stopping the wait for an incoming connection."""

import asyncio
import socket

from polity_cli.core.transport.exchange.listener import accept


def test_a_connection_in_the_moment_of_a_stop_logs_no_traceback(caplog):
    async def stop_while_connecting(listener):
        task = asyncio.create_task(accept(listener))
        for _ in range(3):
            await asyncio.sleep(0)
        with socket.create_connection(listener.getsockname()):
            asyncio.get_running_loop().call_soon(task.cancel)
            await asyncio.wait([task])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        asyncio.run(stop_while_connecting(listener))
    assert not caplog.records
