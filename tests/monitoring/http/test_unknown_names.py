"""Requests for nonexistent roles cost the voters little, and do not affect real roles."""

import asyncio
import json
import threading
import time
from math import inf
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.tenure import VACANT
from polity_cli.monitoring.http import unknown_names
from polity_cli.monitoring.http.quorum import ListedTenures
from polity_cli.monitoring.http.role_reader import RoleReader
from polity_cli.monitoring.http.roles import RoleRoute
from polity_cli.monitoring.http.unknown_names import UnknownNames
from polity_cli.system.clock import boottime_s

HELD = VACANT.filled_by("n1", b"claim--1")


class Voters:
    """A quorum that knows the role `web`, and counts its queries."""

    problem, failed_s = "", -inf
    attempt = threading.Lock
    lists_every_role = True

    def __init__(self, can_list):
        self.queries = 0
        self.is_listing_quicker = lambda _: can_list

    def role(self, role):
        self.queries += 1
        return role, HELD if role == "web" else VACANT

    def all_roles(self):
        self.queries += 1
        return ListedTenures({"web": HELD}, [])

    def close(self):
        pass


@pytest.fixture(params=[True, False], ids=["lists", "no lists"])
def unknown(request):
    return UnknownNames(Voters(request.param))


def while_running(unknown, client):
    async def main():
        running = asyncio.create_task(unknown.run())
        try:
            return await client()
        finally:
            running.cancel()

    return asyncio.run(main())


def test_a_role_that_this_node_has_missed_is_found(unknown):
    async def client():
        return await unknown.exists("other"), await unknown.exists("web")

    assert while_running(unknown, client) == (False, True)


def test_after_a_recent_failure_no_client_waits(unknown):
    unknown.voters.quorum.failed_s = boottime_s()
    assert asyncio.run(asyncio.wait_for(unknown.exists("web"), 5)) is None


def test_nonexistent_roles_cause_few_queries_and_never_reach_the_reader(unknown):
    reader = RoleReader(None, None)
    roles = RoleRoute(reader, unknown, SimpleNamespace(node="n1", names=set()))
    roles.started.set()

    async def flood():
        return [
            response
            for wave in range(3)
            for response in await asyncio.gather(*(roles.answer(f"x{wave}-{n}") for n in range(1000)))
        ]

    started_s = time.monotonic()
    responses = while_running(unknown, flood)
    assert unknown.voters.quorum.queries <= 1 + (time.monotonic() - started_s) / unknown_names._PAUSE_S
    assert {response.status for response in responses} == {503}
    assert not reader.voters.has_work.is_set()
    if unknown.voters.quorum.is_listing_quicker(0):
        assert json.loads(responses[-1].body)["error"] == "no node holds it"
