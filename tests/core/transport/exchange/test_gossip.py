"""Announcements are gossiped at a bounded rate."""

import asyncio

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.exchange.gossip import _BURST, Gossip


def gossiped(*changes):
    """What is sent without a wait, after these pairs of role and term."""
    sent = []

    async def send(message):
        sent.append(message.decode())

    async def run():
        gossip = Gossip(send, lambda: 5)
        for role, term in changes:
            news = Announce(b"polity-1", 1, role, ZERO, VACANT._replace(term=term))
            gossip.add(news, f"{role} {term}".encode())
        task = asyncio.create_task(gossip.run())
        for _ in range(200):
            await asyncio.sleep(0)
        task.cancel()

    asyncio.run(run())
    return sent


def test_gossip_sends_only_the_latest_term_of_each_role_and_roles_that_changed_once_go_first():
    assert gossiped(("busy", 1), ("busy", 3), ("busy", 2), ("quiet", 1)) == ["quiet 1", "busy 3"]


def test_gossip_sends_only_one_burst_of_announcements_at_once():
    assert len(gossiped(*((f"role-{number}", 1) for number in range(100)))) == _BURST
