"""A watcher of all roles finds every change by polling, and seldom lists the old locks."""

from functools import partial

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.active_roles import RECENT_ROLES
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import BadConfiguration
from polity_cli.roles.watch import all_roles
from polity_cli.roles.watch.outbox import Outbox
from polity_cli.roles.watch.poller import Poller, WakeUp, ask_quorum
from polity_cli.system.stop import Stop
from tests.support.history import LATER, RECALLED, decide


@pytest.fixture
def cluster(simulated):
    cluster = simulated(3)
    cluster.message_bytes = REPLY_BYTES
    decide(cluster, "ancient", RECALLED)
    use_locks(cluster, "old", RECENT_ROLES + 20, LATER)
    return cluster


@pytest.fixture
def outbox():
    return Outbox(None, ["a"])


@pytest.fixture
def poll(cluster, outbox):
    """Polls once, and returns the roles of the new changes."""
    ask = partial(ask_quorum, cluster.client("n1"), Stop(), all_roles=all_roles.AllRoles())
    poller = Poller(outbox, WakeUp(), node="n1", roles=(), every_s=15, ask=ask, stop=Stop())

    def poll():
        poller.poll()
        changes = outbox.pending("a")
        for change in changes:
            outbox.mark_delivered("a", change)
        return {change.role for change in changes}

    assert len(poll()) == RECENT_ROLES + 21
    return poll


def use_locks(cluster, stem, count, at):
    roles = {f"{stem}-{number}" for number in range(count)}
    for role in roles:
        decide(cluster, role, RECALLED, at=at)
    return roles


def test_a_few_changes_need_no_full_list(cluster, poll):
    used = use_locks(cluster, "new", 3, LATER + 1)
    replies = []
    cluster.tamper = lambda node, data: replies.append(data) or [(node, data)]
    assert poll() == used
    assert not any(b"ancient" in reply for reply in replies)


def test_more_changes_than_the_short_list_has_are_all_found(cluster, poll):
    used = use_locks(cluster, "new", RECENT_ROLES + 5, LATER + 1)
    assert poll() == used


def test_a_full_list_may_take_longer_than_a_query(cluster, poll, monkeypatch):
    list_holders = Session.list_holders

    def list_slowly(session, deadline):
        cluster.sleep(2 * DEFAULT_TIMEOUT_S)
        return list_holders(session, deadline)

    monkeypatch.setattr(Session, "list_holders", list_slowly)
    used = use_locks(cluster, "new", RECENT_ROLES + 5, LATER + 1)
    assert poll() == used


def test_changes_that_could_not_be_saved_are_found_again(cluster, poll, outbox, monkeypatch):
    def fail(*_, **__):
        raise BadConfiguration("the disk is full")

    used = set()
    with monkeypatch.context() as patch:
        patch.setattr(outbox, "add", fail)
        for batch in range(1, 5):
            used |= use_locks(cluster, f"batch{batch}", 30, LATER + batch)
            assert not poll()
    assert poll() == used


def test_a_holder_that_is_gone_with_its_role_is_reported(cluster, poll):
    session = cluster.session("n1")
    session.elect("primary")
    assert poll() == {"primary"}
    session.recall("primary")
    session.forget("primary")
    assert poll() == {"primary"}


def test_a_change_by_a_node_with_a_slow_clock_is_found_later(cluster, poll, monkeypatch):
    monkeypatch.setattr(all_roles, "_MAX_SHORT_POLLS", 2)
    used = use_locks(cluster, "late", 1, LATER - 1)
    assert [poll() for _ in range(3)] == [set(), set(), used]
