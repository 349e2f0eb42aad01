"""Runs a scheduler in exactly one uvicorn worker in the cluster: uvicorn --workers 4 fastapi_app:app"""

import asyncio
from contextlib import asynccontextmanager

from fastapi import FastAPI

from polity_cli import Polity


async def run_due_jobs(term):
    """Your jobs. They are cancelled if the role is lost, and must not block the event loop."""
    print("jobs run in term", term, flush=True)


async def schedule(held):
    while True:
        await run_due_jobs(held.term)
        await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(app):
    async with Polity().standby("scheduler", schedule, lease_s=10):  # does not wait for the role
        yield


app = FastAPI(lifespan=lifespan)
