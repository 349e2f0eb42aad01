"""An asyncio service that works on one node at a time. Start it on all nodes; TERM hands the role over."""

import asyncio
import signal

from polity_cli import Polity


async def consume(held):
    """Your service. It is cancelled at a loss, and must not block the event loop."""
    print("started in term", held.term, flush=True)
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.1)  # clean up; the successor waits for that, but not beyond the lease
        print("stopped in term", held.term, flush=True)


async def main():
    standby = Polity().standby("consumer", consume, lease_s=10)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, standby.close)
    await standby


if __name__ == "__main__":
    asyncio.run(main())
