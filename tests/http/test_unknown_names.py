"""Questions about invented names cost the voters little, and the real roles nothing."""

import asyncio
import json
import threading
import time
from math import inf
from types import SimpleNamespace

import pytest

from polity_cli.consensus.tenure import VACANT
from polity_cli.http import unknown_names
from polity_cli.http.quorum import RoleList
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.roles import Roles
from polity_cli.http.unknown_names import UnknownNames

HELD = VACANT.filled_by("n1", b"claim--1")


class Voters:
    """A quorum that knows the role `web`, and counts its queries."""

    problem, failed_s = "", -inf
    attempt = threading.Lock

    def __init__(self, can_list):
        self.queries = 0
        self.is_listing_quicker = lambda _: can_list

    def role(self, role):
        self.queries += 1
        return role, HELD if role == "web" else VACANT

    def all_roles(self):
        self.queries += 1
        return RoleList({"web": HELD}, [])

    def close(self):
        pass


@pytest.fixture(params=[True, False], ids=["lists", "no lists"])
def unknown(request):
    unknown = UnknownNames(Voters(request.param))
    threading.Thread(target=unknown.run, daemon=True).start()
    yield unknown
    unknown.stop()


def test_a_role_that_this_node_has_missed_is_found(unknown):
    assert asyncio.run(unknown.exists("other")) is False
    assert asyncio.run(unknown.exists("web")) is True


def test_invented_names_cause_few_queries_and_never_reach_the_reader(unknown):
    reader = RoleReader(None, None)
    roles = Roles(reader, unknown, SimpleNamespace(node="n1", names=set()))
    roles.started.set_result(None)

    async def flood():
        return [
            response
            for wave in range(3)
            for response in await asyncio.gather(*(roles.answer(f"x{wave}-{n}") for n in range(1000)))
        ]

    started_s = time.monotonic()
    responses = asyncio.run(flood())
    assert unknown.quorum.queries <= 1 + (time.monotonic() - started_s) / unknown_names._PAUSE_S
    assert {response.status for response in responses} == {503}
    assert not reader.readings
    assert not reader._queued()
    if unknown.quorum.is_listing_quicker(0):
        assert json.loads(responses[-1].body)["error"] == "no node holds it"
