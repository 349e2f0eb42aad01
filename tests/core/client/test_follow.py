"""A follower learns of changes from the agent's notifications, or else from the ledger."""

from contextlib import closing

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop


class News:
    """An agent that serves all subscriptions, and has news of the roles in `pending`."""

    def __init__(self):
        self.pending, self.subscribed, self.waits = set(), set(), 0

    def subscribe(self, subscription, role):
        subscription.served.add(role)
        self.subscribed.add(role)
        self.pending.add(role)

    def cancel(self, subscription):
        self.subscribed -= subscription.served

    def wait(self, subscription, timeout_s, stop):
        self.waits += 1
        if not self.pending:
            stop.wait(timeout_s)
        pending, self.pending = self.pending, set()
        return dict.fromkeys(pending, MAX_TERM)


@pytest.fixture
def cluster(simulated):
    return simulated(3)


@pytest.fixture
def news(cluster, monkeypatch):
    made = News()
    monkeypatch.setattr(Client.dialer, "news", lambda *_: made)
    return made


def follow(cluster, roles, stop=None, node="n1", **options):
    return cluster.client(node).follow(node, roles, stop or Stop(), **options)


def timed(cluster, follower, timeout_s=100, **options):
    before_s = cluster.now_s
    return follower.wait(timeout_s, **options), round(cluster.now_s - before_s, 2)


def test_without_an_agent_the_ledger_shows_each_change_once(cluster):
    follower = follow(cluster, ["job", "idle"])
    assert follower.wait(100) == {"job": 0, "idle": 0}
    cluster.session("n2").elect("job")
    cluster.session("n2").elect("other")
    assert timed(cluster, follower) == ({"job": 1}, 0.5)
    assert timed(cluster, follower) == ({}, 100)
    cluster.session("n2").recall("job")
    assert timed(cluster, follower, is_urgent=True) == ({"job": 2}, 0.05)


def test_a_follower_of_all_roles_finds_new_ones_without_a_notification(cluster, news):
    follower = follow(cluster, None)
    follower.wait(1)
    cluster.session("n2").elect("job")
    assert timed(cluster, follower, is_urgent=True) == ({"job": 1}, 0.5)


def test_only_a_waiter_is_notified_of_queue_changes(cluster):
    holder, waiter = follow(cluster, ["job"]), follow(cluster, ["job"], with_queue=True)
    assert holder.wait(1) == waiter.wait(1) == {"job": 0}
    deadline = Deadline(10)
    cluster.session("n2").leases.renew_place("job", Place("n2", 0, 8, 0), 1000, deadline=deadline)
    assert (holder.wait(1), waiter.wait(1)) == ({}, {"job": 0})


def test_with_an_agent_a_follower_sleeps_until_notified_of_a_change(cluster, news):
    with closing(follow(cluster, ["job"])) as follower:
        assert timed(cluster, follower) == ({"job": 0}, 0)
        news.pending, news.waits = {"job"}, 0
        assert (timed(cluster, follower), news.waits) == (({}, 100), 2)
        cluster.session("n2").elect("job")
        news.pending = {"job"}
        assert timed(cluster, follower) == ({"job": 1}, 0)
    assert not news.subscribed


def test_without_a_ledger_every_notification_counts_as_a_change(cluster, news):
    assert follow(cluster, ["job"], node="n9").wait(1) == {"job": MAX_TERM}


def test_roles_beyond_the_subscription_limit_are_read_from_the_ledger(cluster, news):
    roles = [f"job{number}" for number in range(1025)]
    follower = follow(cluster, roles)
    follower.wait(1)
    cluster.session("n2").elect(roles[-1])
    assert (follower.wait(1), len(news.subscribed)) == ({roles[-1]: 1}, 1024)


def test_a_stop_ends_the_wait(cluster, news):
    follower = follow(cluster, ["job"], stop := Stop())
    follower.wait(1)
    cluster.at(cluster.now_s + 7, stop.set)
    assert timed(cluster, follower) == ({}, 7)


def test_a_follower_of_announcements_does_not_read_the_ledger(cluster):
    follower = follow(cluster, [""])
    cluster.session("n2").elect("job")
    assert timed(cluster, follower, is_urgent=True) == ({}, 100)
