"""Announcements reach every agent directly, and become Serf events only for a node that needs them."""

import asyncio
from math import inf
from time import monotonic
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Announce, Fetch
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.announcements import HAS_AGENT, asks_for_events, epoch_notice
from polity_cli.core.transport.exchange import announcements, reachability
from polity_cli.core.transport.exchange.announcements import DELIVERED, AnnouncementRouter
from polity_cli.core.transport.exchange.directory import ClusterView
from polity_cli.core.transport.exchange.reachability import ProbeResult, Reachability
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import FakeSerf, Voter, agents
from tests.core.transport.fakes import READ

NEWS = Announce(b"polity-1", 1, "leader", ZERO, VACANT)
N2 = frozenset({"n2"})
LINKED = ClusterView("", {"n2": None}, frozenset(), frozenset(), alive=N2)
UNLINKED = LINKED._replace(peers={}, unlinked=N2)


@pytest.mark.parametrize(
    ("sender", "few", "news"), [("n1", 16, NEWS), ("n2", 16, epoch_notice(b"polity-1", 2)), ("n2", 0, NEWS)]
)
def test_non_voters_are_reached_without_serf(fast, tmp_path, monkeypatch, sender, few, news):
    monkeypatch.setattr(announcements, "FEW_NON_VOTERS", few)
    serf = FakeSerf("n1")
    serf.tags_of |= {"n2": {}, "n3": {}}
    heard = []
    with agents(serf, tmp_path, "n1", "n2", "n3") as started:
        started[2]._host.on_announcement = heard.append
        wait_for(lambda: all(len(agent._links) == 2 for agent in started), 20, "the links")
        AgentLink(str(tmp_path / sender / "socket")).ask(codec.encode(news), None)
        wait_for(lambda: heard, 20, "the announcement")
        assert not started[1]._links["n3"].was_connected
    assert (heard, serf.events) == ([codec.encode(news)], [])


def test_an_agent_gets_what_was_announced_just_before_its_tag_appeared(fast, tmp_path, monkeypatch):
    monkeypatch.setattr(announcements, "_RECENT_S", 600)
    heard = []
    monkeypatch.setattr(Voter, "answer", lambda voter, message, _: heard.append(voter.node))
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1"):
        AgentLink(str(tmp_path / "n1" / "socket")).ask(codec.encode(NEWS), None)
        wait_for(lambda: heard, 20, "the announcement")
        with agents(serf, tmp_path, "n2"):
            wait_for(lambda: heard == ["n1", "n2"], 20, "the new agent to catch up")


def link(answer=None, refused_for_s=-inf):
    return SimpleNamespace(
        ask=lambda message, on_answer: on_answer(answer),
        why_overdue=lambda: "" if answer else "failed",
        was_opened=True,
        was_connected=True,
        refused_since_s=monotonic() - refused_for_s,
    )


@pytest.mark.parametrize(
    ("listed", "used", "reached", "relays"), [(20, 5, 5, 1), (20, 20, 20, 0), (5, 3, 5, 0)]
)
def test_an_agent_that_has_not_seen_the_trim_yet_does_not_connect_to_everyone(listed, used, reached, relays):
    sent = []

    def ask(message, on_answer):
        sent.append(message)
        on_answer(DELIVERED)

    async def announce():
        links = {f"m{at}": SimpleNamespace(ask=ask, was_opened=at < used) for at in range(listed)}
        nodes = SimpleNamespace(view=LINKED, needs_events=False, mark_reached=lambda node: None)
        AnnouncementRouter("n1", links, nodes, None).announce(NEWS, b"news")

    asyncio.run(announce())
    assert sent.count(b"news") == reached
    assert sum(message.startswith(announcements.RELAY) for message in sent) == relays


@pytest.fixture
def traffic(monkeypatch):
    """Return a function that announces twice, and returns the numbers of Serf events and probes."""
    monkeypatch.setattr(announcements, "_CHECK_AFTER_S", 0)

    async def announce(views, link, result):
        events, probes = [], []

        async def send_event(message):
            events.append(message)

        async def probe(node):
            probes.append(node)
            return result

        links = {"n2": link} if link else {}
        async with asyncio.TaskGroup() as tasks:
            nodes = Reachability(links, None, tasks)
            nodes._run_probe = probe
            for view in views:
                nodes.update(view)
            router = AnnouncementRouter("n1", links, nodes, send_event)
            running = tasks.create_task(router.run())
            for _ in range(2):
                router.announce(NEWS, codec.encode(NEWS))
                for _ in range(20):
                    await asyncio.sleep(0)
            running.cancel()
            nodes.stop()
        return len(events), len(probes)

    return lambda *views, link=None, result=None: asyncio.run(announce(views, link, result))


def test_an_agent_needs_no_events(traffic):
    assert traffic(LINKED, link=link(DELIVERED)) == (0, 0)


def test_hooks_and_tagged_nodes_get_events(traffic):
    assert traffic(UNLINKED) == (2, 0)
    assert traffic(LINKED._replace(wants_events=True)) == (2, 0)


def test_a_booting_node_is_treated_as_a_hook_only_after_a_while(traffic, monkeypatch):
    assert traffic(UNLINKED._replace(unlisted=N2)) == (0, 0)
    assert traffic(LINKED, UNLINKED) == (0, 0)
    monkeypatch.setattr(reachability, "_BOOT_S", 0)
    assert traffic(LINKED, UNLINKED) == (2, 0)


@pytest.mark.parametrize(
    ("refused_for_s", "result", "expected"),
    [
        (0, ProbeResult.POLITY, (0, 0)),
        (60, ProbeResult.ONLY_SERF, (0, 1)),
        (-inf, ProbeResult.NOTHING, (0, 1)),
        (60, ProbeResult.POLITY, (2, 1)),
        (-inf, ProbeResult.POLITY, (2, 1)),
    ],
    ids=["restarting", "stopped", "dead", "firewall rejects", "firewall drops"],
)
def test_an_unreachable_node_gets_events_only_if_it_answers_through_serf(
    traffic, refused_for_s, result, expected
):
    assert traffic(LINKED, link=link(None, refused_for_s), result=result) == expected


def test_only_reads_from_nodes_without_an_agent_ask_for_events():
    assert asks_for_events(codec.encode(READ))
    assert not asks_for_events(codec.encode(READ, [HAS_AGENT]))
    assert not asks_for_events(codec.encode(Fetch(READ.attempt, b"", 0)))
