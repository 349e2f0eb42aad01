"""The agent wakes the processes that follow a role."""

from contextlib import ExitStack, closing

from polity_cli.consensus.places import Place, key_of
from polity_cli.transport.news import Subscription
from tests.transport.agents import FakeSerf, agents


def test_the_first_waiter_and_all_observers_are_woken(tmp_path):
    with agents(FakeSerf("n1"), tmp_path, "n1") as (agent,), ExitStack() as stack:

        def subscribe(role, place=None):
            made = Subscription(str(tmp_path / "n1" / "socket"), "n1", role, place)
            assert stack.enter_context(closing(made)).wait(10)
            assert made.is_served
            return made

        second, first = (subscribe("job", Place("n1", 0, ticket, 0)) for ticket in (10, 8))
        observer, other = subscribe("job"), subscribe("other")
        agent.notify(key_of("job"))
        assert (first.wait(10), observer.wait(10)) == (True, True)
        assert (second.wait(0.05), other.wait(0.05)) == (False, False)
        first.close()
        assert second.wait(10)


def test_without_an_agent_a_wait_just_ends(tmp_path):
    subscription = Subscription(str(tmp_path / "socket"), "n1", "job")
    assert (subscription.wait(0.01), subscription.is_served) == (False, False)
