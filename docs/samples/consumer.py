"""An asyncio service that is active on one node at a time. Run it on all nodes; SIGTERM releases the role."""

import asyncio
import signal

from polity_cli import Polity


async def consume(held):
    """Your service. It is cancelled if the role is lost, and must not block the event loop."""
    print("started in term", held.term, flush=True)
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.1)  # Clean up here. The next holder waits, at most until the lease expires.
        print("stopped in term", held.term, flush=True)


async def main():
    standby = Polity().standby("consumer", consume, lease_s=10)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, standby.close, 0)
    await standby


if __name__ == "__main__":
    asyncio.run(main())
