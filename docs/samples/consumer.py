"""An asyncio service that works on one node at a time. Start it on all nodes; TERM hands the role over."""

import asyncio
import signal
from contextlib import suppress

from polity_cli import Polity, RoleLost


async def consume(term):
    """Your service. It is cancelled at a loss, and must not block the event loop."""
    print("started in term", term, flush=True)
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.1)  # clean up; the successor waits for that, but not beyond the lease
        print("stopped in term", term, flush=True)


async def main(polity):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    while True:
        with suppress(RoleLost):  # polity has logged the reason; stand by again
            async with polity.hold("consumer", lease_s=10) as held:
                await consume(held.term)


if __name__ == "__main__":
    with Polity.connect(vote=False) as polity, suppress(asyncio.CancelledError):
        asyncio.run(main(polity))
