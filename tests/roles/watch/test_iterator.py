"""`Polity.watch` and related methods, on real agents."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice

import pytest

from polity_cli import ElectionAborted, LostElection, Polity
from polity_cli.errors import BadInput
from polity_cli.roles.watch import iterator
from polity_cli.system.threads import run_in_thread
from tests.support.watching import until

NEVER_S = 3600
TIMEOUT_S = 30


@pytest.fixture
def nodes(shared_cluster):
    made = shared_cluster(3, voters="agent")
    assert made["n1"].polity("found", "--expect", "3", "--min-votes", "2").returncode == 0
    return made


def connect(node, state_dir=None):
    return Polity.connect(node.rpc_addr, state_dir=str(state_dir or node.state_dir), vote=False)


@pytest.fixture
def polity(nodes):
    with connect(nodes["n1"]) as made:
        yield made
    assert not watch_threads()


def watch_threads():
    return [thread for thread in threading.enumerate() if thread.name == "polity watch"]


def take(watch, count=1):
    """The role, term and holder of the next changes."""
    changes = run_in_thread("taker", lambda: list(islice(watch, count))).result(TIMEOUT_S)
    return [(change.role, change.term, change.holder) for change in changes]


def cycle(polity, role, times=1):
    for _ in range(times):
        polity.run_election(role, wait=True).result()
        polity.run_recall_election(role, wait=True).result()


@pytest.mark.parametrize("missing", ["agent", "ledger"])
def test_the_agent_or_the_ledger_wakes_a_watch(polity, monkeypatch, missing):
    if missing == "agent":
        monkeypatch.setattr("polity_cli.core.transport.news.News.subscribe", lambda *_: None)
    else:
        monkeypatch.setattr("polity_cli.core.client.connect.OwnLedger.current", lambda _: None)
    monkeypatch.setattr("polity_cli.SerfClient.stream", None)
    first, second = f"a {missing}", f"b {missing}"
    polity.run_election(first).result()
    with polity.watch(first, second, every_s=NEVER_S) as watch:
        assert take(watch) == [(first, 1, "n1")]
        for term in (1, 3):
            cycle(polity, second)
            assert take(watch, 2) == [(second, term, "n1"), (second, term + 1, None)]


def test_without_agent_and_ledger_a_watch_asks_regularly(nodes, polity, tmp_path):
    with connect(nodes["n2"], tmp_path) as other:
        polity.run_election("polled").result()
        watch = other.watch("polled", every_s=0.2)
        assert take(watch) == [("polled", 1, "n1")]
        polity.run_recall_election("polled").result()
        assert take(watch) == [("polled", 2, None)]


def test_a_watch_of_all_roles_finds_a_new_role(polity):
    cycle(polity, "old")
    polity.forget("old").result()
    polity.run_election("listed").result()
    roles = polity.roles()
    assert (roles["listed"].holder, "old" in roles) == (polity.node, False)
    watch = polity.watch(every_s=NEVER_S)
    assert take(watch, len(roles)) == [(role, tenure.term, tenure.holder) for role, tenure in roles.items()]
    cycle(polity, "new")
    assert take(watch, 2) == [("new", 1, "n1"), ("new", 2, None)]


def test_a_forgotten_role_wakes_a_watch_when_it_is_used_again(polity):
    cycle(polity, "forgotten")
    polity.forget("forgotten").result()
    polity.run_election("kept").result()
    watch = polity.watch("forgotten", "kept", every_s=NEVER_S)
    assert take(watch) == [("kept", 1, "n1")]
    term = polity.run_election("forgotten").result().term
    assert ("forgotten", term, "n1") in iter(lambda: take(watch)[0], None)


def test_the_since_argument_yields_every_later_term_with_the_holders_address(polity):
    cycle(polity, "past", 3)
    changes = list(islice(polity.watch("past", since={"past": 2}), 4))
    assert [(change.previous_term, change.term) for change in changes] == [(2, 3), (3, 4), (4, 5), (5, 6)]
    me = polity.serf.members_filtered(name="n1")[0]
    assert "polity-direct" in me.tags
    assert [(c.address, c.tags) for c in changes] == [(me.addr, {"polity": "voter"}), (None, {})] * 2


def test_the_watch_command_also_reports_the_address(nodes, polity):
    polity.run_election("printed").result()
    with nodes["n2"].popen("watch", "printed", "--json", "--no-events") as watch:
        change = json.loads(watch.stdout.readline())
    assert (change["address"], change["tags"]) == (nodes["n1"].rpc_addr.split(":")[0], {"polity": "voter"})


def test_an_idle_watch_asks_no_quorum(polity, monkeypatch):
    polity.run_election("idle").result()
    polls, ask_quorum = [], iterator.ask_quorum
    monkeypatch.setattr(iterator, "ask_quorum", lambda *args: polls.append(1) or ask_quorum(*args))
    with polity.watch("idle") as watch:
        take(watch)
        threading.Event().wait(1.2)
    assert len(polls) <= 3, "at the start, for the new subscription, and for a late announcement"


@pytest.mark.parametrize("closed", ["watch", "polity"])
def test_closing_ends_a_waiting_loop_and_the_thread(polity, closed):
    watch = polity.watch("never held")
    loop = run_in_thread("loop", partial(list, watch))
    (watch if closed == "watch" else polity).close()
    assert not watch_threads()
    assert loop.result(TIMEOUT_S) == []


def test_a_watch_of_a_closed_polity_is_empty(polity):
    assert polity.node == "n1"
    polity.close()
    with polity.watch("never held") as watch:
        assert take(watch) == []


def test_leaving_or_cancelling_a_loop_ends_the_thread(polity):
    polity.run_election("left").result()
    for _ in polity.watch("left"):
        break
    until(lambda: not watch_threads(), "the thread's end after a break")

    async def follow(started):
        async for _ in polity.watch("left"):
            started.set()

    async def main():
        task = asyncio.create_task(follow(started := asyncio.Event()))
        await started.wait()
        task.cancel()
        await asyncio.wait([task])
        until(lambda: not watch_threads(), "the thread's end after a cancellation")

    asyncio.run(main())


def test_async_waiting_needs_no_executor_and_a_time_out_loses_nothing(polity):
    async def main():
        unusable = ThreadPoolExecutor()
        unusable.shutdown()
        asyncio.get_running_loop().set_default_executor(unusable)
        async with asyncio.timeout(TIMEOUT_S), polity.watch("async", since={"async": 0}) as watch:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.3)
            waiting = asyncio.ensure_future(anext(watch))
            assert (await polity.run_election("async")).term == (await waiting).term == 1
            waiting = asyncio.ensure_future(anext(watch, "ended"))
            await asyncio.sleep(0)
        assert await waiting == "ended"

    asyncio.run(main())


def test_a_bug_in_the_thread_reaches_the_loop(polity, monkeypatch):
    monkeypatch.setattr(iterator, "ask_quorum", lambda *_: 1 / 0)
    with polity.watch("buggy") as watch, pytest.raises(ZeroDivisionError):
        take(watch)


def test_bad_arguments_are_refused_at_once(polity):
    for roles, options in (
        ([""], {}),
        ([["a", "b"]], {}),
        (["a"], {"since": 0}),
        (["a"], {"since": {"b": 1}}),
        (["a"], {"since": {"a": -1}}),
        (["a"], {"since": {"a": "1"}}),
        (["a"], {"every_s": 0}),
    ):
        with pytest.raises(BadInput):
            polity.watch(*roles, **options)


def test_an_awaited_election_raises_its_error(nodes, polity):
    async def elect(candidate):
        return await candidate.run_election("contested")

    asyncio.run(elect(polity))
    with connect(nodes["n2"]) as other, pytest.raises(LostElection):
        asyncio.run(elect(other))


@pytest.mark.parametrize("awaitable", [asyncio.wrap_future, lambda election: election])
def test_a_cancelled_await_aborts_the_election(nodes, polity, awaitable):
    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(awaitable(election), 0.1)

    for name in ("n2", "n3"):
        nodes[name].pause_voter()
    election = polity.run_election("cancelled", wait=True, timeout_s=600)
    asyncio.run(main())
    with pytest.raises(ElectionAborted):
        election.result(TIMEOUT_S)


@pytest.mark.slow
def test_a_watch_survives_a_restart_of_serf_and_a_lost_quorum(nodes, polity, caplog, monkeypatch):
    monkeypatch.setattr("polity_cli.roles.watch.poller.DEFAULT_TIMEOUT_S", 2.0)
    polity.run_election("lasting").result()
    with polity.watch("lasting", every_s=0.5) as watch, connect(nodes["n2"]) as other:
        assert take(watch) == [("lasting", 1, "n1")]
        nodes["n1"].kill()
        until(lambda: "cannot determine" in caplog.text, "a warning")
        other.run_recall_election("lasting", wait=True).result()
        cycle(other, "lasting")
        nodes.heal()
        assert take(watch, 3) == [("lasting", 2, None), ("lasting", 3, "n2"), ("lasting", 4, None)]
        caplog.clear()
        for name in ("n2", "n3"):
            nodes[name].pause_voter()
        until(lambda: "cannot determine" in caplog.text, "a warning")
        nodes.heal()
        polity.run_election("lasting", wait=True).result()
        assert take(watch) == [("lasting", 5, "n1")]
