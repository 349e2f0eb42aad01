"""The agent wakes the processes that follow a role."""

import os
import socket
import threading
from concurrent.futures import wait
from contextlib import closing
from functools import partial
from math import inf
from time import monotonic

import pytest

from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Announce
from polity_cli.core.consensus.places import Place, key_of, news_of
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.news import ANY_ROLE, AnnouncementSubscription, News, Subscribers, Subscription
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from tests.core.transport.agents import FakeSerf, agents, hanging_agent
from tests.proofs.simulator.source import replace_source
from tests.support.delays import ends_although_delayed

LIMIT_S = 20
FIRST, SECOND = Place("n1", 0, 8, 0), Place("n1", 0, 10, 0)


class Address(AgentAddress):
    """Keeps the connections that it has made."""

    def __init__(self, path):
        super().__init__(path)
        self.tries, self.made = 0, []

    def connect(self):
        self.tries += 1
        sock, handshake = super().connect()
        self.made.append(sock)
        return sock, handshake


@pytest.fixture
def address(tmp_path):
    return Address(str(tmp_path / "n1" / "socket"))


@pytest.fixture
def news(address):
    yield News(address, "n1")
    for sock in address.made:
        sock.close()


@pytest.fixture
def agent(tmp_path):
    with agents(FakeSerf("n1"), tmp_path, "n1") as (started,):
        yield started


def subscribe(news, role, place=None):
    news.subscribe(made := Subscription(place), role)
    return made


def served(news, role, place=None):
    made = subscribe(news, role, place)
    assert (heard(news, made), made.served) == ({role}, {role})
    return made


def heard(news, subscription, timeout_s=LIMIT_S):
    return set(news.wait(subscription, timeout_s, Stop()))


def waiting(news, subscription, stop=None):
    """Wait without a limit in a thread, which has had some time to fall asleep."""
    future = run_in_thread("wait", lambda: set(news.wait(subscription, inf, stop or Stop())))
    assert not wait([future], 0.02).done
    return future


def test_a_wait_without_an_agent_ends_if_its_time_passes_while_the_thread_is_delayed(news):
    assert ends_although_delayed(partial(news.wait, subscribe(news, "job")))


def test_the_first_waiter_and_all_observers_are_woken(news, agent):
    second, first = (served(news, "job", place) for place in (SECOND, FIRST))
    observer, other = served(news, "job"), served(news, "other")
    agent.notify(key_of("job"))
    assert heard(news, first) == heard(news, observer) == {"job"}
    assert heard(news, second, 0.05) == heard(news, other, 0.05) == set()


@pytest.mark.parametrize(("holder", "term"), [(None, 7), ("n 2", 7), ("n1", MAX_TERM)])
def test_a_waiter_is_notified_of_the_term_unless_its_own_node_holds_the_role(news, agent, holder, term):
    waiter, observer = served(news, "job", FIRST), served(news, "job")
    agent.notify(news_of("job", Tenure(7, holder, b"")))
    assert [news.wait(it, LIMIT_S, Stop()) for it in (waiter, observer)] == [{"job": term}, {"job": MAX_TERM}]


def test_a_waiter_gets_the_tenure_without_asking_for_it():
    subscribers, replies = Subscribers(), []
    with subscribers.subscribed(b"news of " + key_of("job").encode() + b"0" * 36, replies.append):
        subscribers.notify(news_of("job", Tenure(7, "n2", b"")).encode())
    assert replies == [b"!", b"!7 n2"]


def test_the_next_waiter_is_woken_when_the_first_cancels_and_the_connection_stays(news, address, agent):
    second, first = (served(news, "job", place) for place in (SECOND, FIRST))
    news.cancel(first)
    assert heard(news, second) == {"job"}
    assert len(address.made) == 1
    news.cancel(second)
    assert address.made[0].fileno() < 0
    served(news, "job")


def test_each_thread_gets_its_own_notifications_whichever_thread_reads(news, address, agent):
    def follow(role):
        for _ in range(5):
            subscription = served(news, role)
            for _ in range(5):
                agent.notify(key_of(role))
                assert heard(news, subscription, inf) == {role}
            news.cancel(subscription)

    served(news, "keeps the connection")
    for done in [run_in_thread("follow", lambda n=n: follow(f"job{n}")) for n in range(20)]:
        done.result(LIMIT_S)
    assert len(address.made) == 1


def test_a_stop_wakes_the_reader_or_another_thread_and_the_remaining_one_keeps_reading(news, agent):
    stops = Stop(), Stop(), Stop()
    waits = [waiting(news, served(news, f"job{n}"), stop) for n, stop in enumerate(stops)]
    for n in (1, 0):
        stops[n].set()
        assert waits[n].result(LIMIT_S) == set()
    agent.notify(key_of("job2"))
    assert waits[2].result(LIMIT_S) == {"job2"}


def test_a_thread_that_slept_while_another_connected_delays_no_notification(news, address, agent):
    connect, is_connecting, may_connect = address.connect, threading.Event(), threading.Event()
    address.connect = lambda: (is_connecting.set(), may_connect.wait(LIMIT_S), connect())[-1]
    connecting = waiting(news, subscribe(news, "job"))
    assert is_connecting.wait(LIMIT_S)
    waiting(news, subscribe(news, "other"))
    may_connect.set()
    assert connecting.result(LIMIT_S) == {"job"}


def test_the_agents_exit_is_also_reported_to_a_thread_that_waits_later(news, tmp_path):
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        early, late = served(news, "job"), served(news, "other")
        reader = waiting(news, early)
    assert reader.result(LIMIT_S) == {"job"}
    assert (heard(news, late, 0), late.served) == ({"other"}, set())
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        wait_for(lambda: heard(news, late, 0.1) and late.served, LIMIT_S, "a new subscription")


def test_a_forked_child_closes_its_inherited_connection_without_breaking_the_parents(news, address, agent):
    first = served(news, "job", FIRST)
    inherited = os.dup(address.made[0].fileno())
    news.close_inherited()
    news.cancel(first)
    assert address.made[0].fileno() < 0
    os.write(inherited, b"")  # fails if the child has ended the connection for both
    os.close(inherited)


def test_without_an_agent_a_wait_times_out_and_reconnects_with_backoff(news, address, monkeypatch):
    subscription, started_s = subscribe(news, "job"), monotonic()
    assert (heard(news, subscription, 0.01), subscription.served) == (set(), set())
    for second in range(60):
        replace_source(monkeypatch, monotonic=lambda second=second: started_s + second)
        heard(news, subscription, 0)
    assert 5 <= address.tries <= 10


def test_subscriptions_that_come_and_go_never_wait_for_an_agent_that_hangs(news, address, monkeypatch):
    monkeypatch.setattr(socket.socket, "sendall", lambda *_: pytest.fail("the socket is full"))
    os.mkdir(os.path.dirname(address.path))
    with hanging_agent(address.path):
        heard(news, subscribe(news, "lasts"), 0)
        for _ in range(2000):
            news.cancel(subscribe(news, "job"))


def test_a_subscription_to_announcements_hears_of_every_role_and_of_its_own_gaps(news, tmp_path):
    message = Announce(b"p" * 8, 1, "job", Ballot(7, b"a" * 8, 0), Tenure(7, "n1", b"c" * 8))
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        news.subscribe(subscription := AnnouncementSubscription(), ANY_ROLE)
        assert heard(news, subscription) == {ANY_ROLE}
        with closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link:
            link.ask(codec.encode(message), None)
            assert news.wait(subscription, LIMIT_S, Stop()) == {"job": 7}
    assert (heard(news, subscription), subscription.served) == ({ANY_ROLE}, set())
